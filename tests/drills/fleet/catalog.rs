//! The SDKs, services and addresses of the fleet.

use rollcall_tests::{ClientKind, Network};

/// An application, named after its SDK.
pub(crate) struct Sdk {
    /// Also the name of its access key.
    pub(crate) name: &'static str,
    pub(crate) kind: ClientKind,
    /// The last byte of its instances' address.
    number: u8,
}

pub(crate) static SDKS: [Sdk; 13] = [
    Sdk::new(1, "java-1.4", ClientKind::Nacos("1.4.8")),
    Sdk::new(2, "java-2.5", ClientKind::Nacos("2.5.1")),
    Sdk::new(3, "java-3.2", ClientKind::Nacos("3.2.1")),
    Sdk::new(4, "go-1.1", ClientKind::NacosGo1),
    Sdk::new(5, "go-2.2.5", ClientKind::NacosGo225),
    Sdk::new(6, "go-2.3.2", ClientKind::NacosGo),
    Sdk::new(7, "go-2.3.5", ClientKind::NacosGo235),
    Sdk::new(8, "python-2", ClientKind::NacosPython2),
    Sdk::new(9, "python-3", ClientKind::NacosPython),
    Sdk::new(10, "node", ClientKind::NacosNode),
    Sdk::new(11, "rust", ClientKind::NacosRust),
    Sdk::new(12, "gateway", ClientKind::Gateway),
    Sdk::new(13, "sofa", ClientKind::Java("6.5.6")),
];

/// An extra application for a step to launch and kill.
pub(crate) static VICTIM: Sdk = Sdk::new(14, "victim", ClientKind::NacosGo);

/// An extra gateway that drops its routes if one refresh fails, as is the default. It uses only the operator's node.
pub(crate) static STRICT_GATEWAY: Sdk = Sdk::new(15, "gateway-2", ClientKind::Gateway);

/// The permanent and the extra applications.
pub(super) fn all_sdks() -> impl Iterator<Item = &'static Sdk> {
    SDKS.iter().chain([&VICTIM, &STRICT_GATEWAY])
}

/// Services that need a login once keys exist. The gateway calls them.
pub(super) const PROTECTED_SERVICES: &[&str] = SERVICES.split_at(4).0;
/// Services that the key `anonymous` may use, because a SOFARegistry client cannot have a password. They also have persistent instances.
pub(crate) const OPEN_SERVICES: &[&str] = SERVICES.split_at(4).1;
pub(super) const SERVICES: &[&str] =
    &["shop-cart", "shop-orders", "shop-search", "shop-users", "open-billing", "open-stock"];
/// A protected service without subscribers.
pub(super) const SCRATCH_SERVICE: &str = "shop-scratch";
/// The group of the many services of a load. The gateway would take a whole CPU to refresh their routes.
pub(crate) const LOAD_GROUP: &str = "LOAD";
/// A service that no key may publish.
pub(crate) const FORBIDDEN_SERVICE: &str = "forbidden";
/// The config entry, or persistent data, that every application listens to. Its content is the number of the round.
pub(crate) const SETTINGS: &str = "settings";
/// The password of every application.
pub(crate) const PASSWORD: &str = "the-password-of-the-fleet";

/// The port on which the test answers for all living instances.
pub(super) const BACKEND_PORT: u16 = 8080;

impl Sdk {
    const fn new(number: u8, name: &'static str, kind: ClientKind) -> Self {
        Self { name, kind, number }
    }

    /// Whether it keeps a Bolt or gRPC connection. The other SDKs use HTTP.
    pub(crate) fn stays_connected(&self) -> bool {
        !matches!(
            self.kind,
            ClientKind::Nacos("1.4.8") | ClientKind::NacosGo1 | ClientKind::NacosNode
        )
    }

    pub(super) fn address(&self) -> String {
        format!("127.1.0.{}:{BACKEND_PORT}", self.number)
    }

    /// The services that it provides and subscribes to.
    pub(super) fn services(&self) -> &'static [&'static str] {
        match self.kind.is_nacos() {
            true => SERVICES,
            false => OPEN_SERVICES,
        }
    }
}

/// The instance that is added to every service in this round, and removed in the next.
pub(super) fn marker(round: u32) -> String {
    format!("127.2.0.{round}:{BACKEND_PORT}")
}

pub(super) fn living_persistent_instance() -> String {
    format!("{}:{BACKEND_PORT}", Network::TEST_IP)
}

/// Their ports are closed.
pub(super) fn dead_persistent_instances() -> impl Iterator<Item = String> {
    (1..=4).map(|offset| format!("{}:{}", Network::TEST_IP, BACKEND_PORT + offset))
}
