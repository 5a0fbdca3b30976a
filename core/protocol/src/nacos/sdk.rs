//! The SDK of a gRPC client, as its setup request names it.

/// A client library. Several report a lower version than their own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sdk {
    /// `nacos-client`.
    Java(SdkVersion),
    /// `nacos-sdk-go`.
    Go(SdkVersion),
    /// `nacos-sdk-python`.
    Python,
    /// The crate `nacos-sdk`.
    Rust,
    /// The PHP package `hyperf/nacos`.
    Hyperf,
    /// Any other library, or one that has not introduced itself.
    #[default]
    Unknown,
}

/// A major and a minor version. A number that cannot be read is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SdkVersion(pub u8, pub u8);

impl Sdk {
    /// Reads a `clientVersion`, such as `Nacos-Java-Client:v2.5.1`.
    pub fn parse(client_version: &str) -> Self {
        let (name, version) = client_version.split_once(':').unwrap_or_default();
        let mut numbers = version.trim_start_matches('v').split('.');
        let mut number = || numbers.next().and_then(|it| it.parse().ok()).unwrap_or(0);
        let version = SdkVersion(number(), number());
        match name {
            "Nacos-Java-Client" => Self::Java(version),
            "Nacos-Go-Client" => Self::Go(version),
            "Nacos-Python-Client" => Self::Python,
            "Nacos-Rust-Client" => Self::Rust,
            "Nacos-Hyperf-Client" => Self::Hyperf,
            _ => Self::Unknown,
        }
    }

    /// Whether its lists must not have `allIps`. Hyperf passes the fields to a constructor by name,
    /// which throws on one that Nacos 2 lacks. Any other client may be written for Nacos 3.
    pub fn rejects_nacos_3_fields(self) -> bool {
        self == Self::Hyperf
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_version_names_the_sdk() {
        for (text, sdk) in [
            ("Nacos-Java-Client:v3.2.1-BETA", Sdk::Java(SdkVersion(3, 2))),
            ("Nacos-Java-Client:vnull", Sdk::Java(SdkVersion(0, 0))),
            ("Nacos-Go-Client:v2.2.4", Sdk::Go(SdkVersion(2, 2))),
            ("Nacos-Python-Client:v2.0.0", Sdk::Python),
            ("Nacos-Rust-Client:0.8.3", Sdk::Rust),
            ("Nacos-Hyperf-Client:v3.1", Sdk::Hyperf),
            ("v2.10.0", Sdk::Unknown),
            ("", Sdk::Unknown),
        ] {
            assert_eq!(Sdk::parse(text), sdk, "{text}");
        }
    }
}
