//! Chooses the answers that Nacos gRPC SDKs react to in different ways: failures, redirects, closes
//! and repeated lists. `docs/architecture/sdk-reactions.md` has the reactions.
//!
//! An answer depends on the SDK only where no single answer suits all of them.
//!
//! The front end also gives these answers:
//!
//! - An unsupported `XRequest` gets a failed `XResponse` with code 501, even if the type is unknown.
//! - The server's abilities name all six of Java 3.2.1, which tries some features unless their ability is `false`.
//! - An HTTP request for a missing part of the AI registry gets 501. After 404, Java takes a skill for absent and keeps polling it.
//! - Calls without a stream first wait up to 200 ms for it. The first refusal ends all waiting, because the
//!   reconnect of Python cancels the calls of the old connection, 100 ms or more after it starts.
//! - For Go and Python, the push follows the response to a subscription after about a second, with a higher
//!   `lastRefTime`. An isolated node does not raise the time of an unchanged list, because that list may be old.

use std::time::Duration;

use rollcall_protocol::nacos::config_store::response::ConfigResponseKind;
use rollcall_protocol::nacos::failure::{CallType, Failure, FailureForm};
use rollcall_protocol::nacos::request::NacosRequestError;
use rollcall_protocol::nacos::sdk::{Sdk, SdkVersion};
use rollcall_protocol::refusal::RefusalKind;

use crate::limits;

const UNREGISTERED: u16 = 301;
const INVALID: u16 = 400;
const NO_RIGHT: u16 = 403;
const NOT_FOUND: u16 = 404;
const SERVER_ERROR: u16 = 500;

/// The answer to a call that is refused.
pub fn refused(sdk: Sdk, call: CallType, kind: RefusalKind) -> Failure {
    let is_temporary = matches!(kind, RefusalKind::Busy | RefusalKind::Unavailable);
    let is_error_response = match call {
        // SDKs take `ErrorResponse` for a broken connection. They suspend their other calls, and Go
        // repeats all its registrations. Java logs in again only after a typed 403.
        _ if !is_temporary => false,
        // A subscription that only lacks its list stays in effect, so it needs no retry, and Go 2.2
        // would give up all its others. Go 2.3 does not, and reports only this form to its caller.
        CallType::Subscribe if kind == RefusalKind::Unavailable => {
            matches!(sdk, Sdk::Go(version) if version >= SdkVersion(2, 3))
        }
        // Go falls back on its local copy only after `ErrorResponse`.
        CallType::Config(ConfigResponseKind::Query) => matches!(sdk, Sdk::Go(_)),
        // A write may still take effect, so it must not be repeated. All SDKs repeat a listen anyway.
        CallType::Config(_) | CallType::Ai(_) | CallType::Watch(_) => false,
        // A limit can last. Java and Python retry on a timer, which spares their other calls.
        CallType::Instance | CallType::BatchInstance | CallType::Subscribe
            if kind == RefusalKind::Busy =>
        {
            !matches!(sdk, Sdk::Java(_) | Sdk::Python)
        }
        // The node has waited already, and may lack a copy for long. Spring Cloud Gateway asks again and again.
        CallType::ServiceList => !matches!(sdk, Sdk::Java(_) | Sdk::Python),
        // Only this makes Go and Rust retry. Go would take a typed failure for an empty list.
        _ => true,
    };
    let form = if is_error_response { FailureForm::ErrorResponse } else { typed_form(sdk) };
    Failure { form, code: error_code(call, kind) }
}

/// How long a request may wait for the service names. Java and Python time out after 3 s, and Java then suspends its other calls.
/// The other SDKs get the result of the scan.
pub fn service_names_timeout(sdk: Sdk) -> Option<Duration> {
    matches!(sdk, Sdk::Java(_) | Sdk::Python).then_some(limits::NACOS_LIST_TIMEOUT)
}

/// Whether an overloaded node may refuse a call. If not, the call waits until it can be served, and takes
/// effect even if its client has stopped waiting.
pub fn may_shed(sdk: Sdk, call: CallType) -> bool {
    match call {
        // Java repeats these within seconds. Go 2.2 would give them up, Go 2.3 would repeat all its others
        // too, Python would wait 30 s, and Rust would return an empty list.
        CallType::Instance
        | CallType::BatchInstance
        | CallType::Subscribe
        | CallType::Config(ConfigResponseKind::Listen) => {
            matches!(sdk, Sdk::Java(_) | Sdk::Unknown)
        }
        // Spring Cloud Gateway would drop all its routes, and a failed health check ends a connection.
        CallType::ServiceList | CallType::Check => false,
        // Its refusal would be an `ErrorResponse`, which suspends the other calls.
        CallType::Unknown => false,
        // A starter releases and registers only once, and the Python wrapper takes a failed query for an absent server.
        CallType::Ai(_) => false,
        CallType::Query | CallType::Config(_) | CallType::Watch(_) => true,
    }
}

/// Whether a config query after a notification shows that the client's listener gets the change. Go and
/// Python can forget a notification, and the query may be the application's own. Only their next listen shows it.
pub fn query_confirms_notification(sdk: Sdk) -> bool {
    !matches!(sdk, Sdk::Go(_) | Sdk::Python)
}

/// The answer to a call that cannot be decoded. No retry can cure that.
pub fn undecodable(sdk: Sdk, error: &NacosRequestError) -> Failure {
    Failure { form: typed_form(sdk), code: error.code() }
}

/// The answer to a call on a connection without a stream, which must make the SDK reconnect. A gRPC
/// library opens such a connection by itself after losing the previous one.
pub fn without_stream(call: CallType) -> Failure {
    // In a health check, Go and Python take the codes 300 to 399 for healthy, and Rust any typed
    // response. In other calls, only 301 makes an SDK reconnect at once.
    let code = if call == CallType::Check { SERVER_ERROR } else { UNREGISTERED };
    Failure { form: FailureForm::ErrorResponse, code }
}

/// Go can cache the absent list of a failure as a service without a name, and would then query that
/// service every second.
fn typed_form(sdk: Sdk) -> FailureForm {
    match sdk {
        Sdk::Go(_) => FailureForm::TypedWithoutRefresh,
        _ => FailureForm::Typed,
    }
}

fn error_code(call: CallType, kind: RefusalKind) -> u16 {
    match (kind, call) {
        (RefusalKind::Denied | RefusalKind::Throttled, _) => NO_RIGHT,
        // In a config query, SDKs take 400 for "the entry is being modified".
        (_, CallType::Config(ConfigResponseKind::Query)) => SERVER_ERROR,
        (RefusalKind::Malformed | RefusalKind::TooLarge, _) => INVALID,
        (RefusalKind::Busy | RefusalKind::Unavailable, _) | (_, CallType::Config(_)) => {
            SERVER_ERROR
        }
        (RefusalKind::NotFound, _) => NOT_FOUND,
    }
}

/// Why a running node moves a client to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveCause {
    /// Automatic balancing.
    Balancing,
    /// An operator has asked for an even load, and Rollcall has chosen the node.
    EvenLoad,
    /// An operator has chosen the clients, and possibly their node.
    Operator,
}

/// How a client is moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveMethod {
    /// A `ConnectResetRequest` names its next node.
    Redirect,
    /// Its connection is closed, and it picks a node itself.
    Close,
}

/// How to move a gRPC client, or `None` if it must stay.
pub fn move_method(sdk: Sdk, cause: MoveCause) -> Option<MoveMethod> {
    match (sdk, cause) {
        // Java tries the other nodes if the named one is out of reach, and restores everything in 3 s.
        (Sdk::Java(version), _) if version >= SdkVersion(2, 2) => Some(MoveMethod::Redirect),
        // Python misses changes of lists for up to 40 s. Config listeners miss changes for a minute in
        // Rust, and for five in Go 2.2, whose version Go 2.3 can report too.
        (_, MoveCause::Balancing) => None,
        // Go dials only the named node, for ever. Only an operator can know that it is reachable.
        (Sdk::Go(_), MoveCause::EvenLoad) => Some(MoveMethod::Close),
        // These log an error for the request, and stay.
        (Sdk::Python | Sdk::Rust | Sdk::Hyperf, _) => Some(MoveMethod::Close),
        _ => Some(MoveMethod::Redirect),
    }
}

/// Whether a node notifies all config listeners of a client before it sends the client away. Go 2.2
/// does not restore them after a reconnect, but it repeats a notified listen until that succeeds.
pub fn notifies_before_move(sdk: Sdk) -> bool {
    matches!(sdk, Sdk::Go(version) if version < SdkVersion(2, 3))
}

/// Whether a client is disconnected again if a lack of memory has failed its calls after a reconnect.
/// Go 2.2 repeats its registrations and subscriptions only once for each connection.
pub fn closes_after_failed_redo(sdk: Sdk) -> bool {
    matches!(sdk, Sdk::Go(version) if version < SdkVersion(2, 3))
}

/// Whether a client's instances get the longer grace period. Python registers again only every 30 s.
pub fn extends_grace(sdk: Sdk) -> bool {
    sdk == Sdk::Python
}

/// Whether an unchanged list gets a higher `lastRefTime` when it is sent again. Go and Python log a
/// warning for an equal one, and then refresh the list every second.
pub fn redates_lists(sdk: Sdk) -> bool {
    matches!(sdk, Sdk::Go(_) | Sdk::Python)
}

/// Whether a subscription stops waiting for its list early if the previous one has waited in vain.
/// After a reconnect, Go repeats its subscriptions one at a time, and only then its registrations.
pub fn shortens_waits(sdk: Sdk) -> bool {
    matches!(sdk, Sdk::Go(_))
}

#[cfg(test)]
mod tests {
    use super::*;

    const JAVA: Sdk = Sdk::Java(SdkVersion(2, 5));
    const GO: Sdk = Sdk::Go(SdkVersion(2, 2));
    const SDKS: [Sdk; 6] = [JAVA, GO, Sdk::Python, Sdk::Rust, Sdk::Hyperf, Sdk::Unknown];

    fn suspends(sdk: Sdk, call: CallType, kind: RefusalKind) -> bool {
        refused(sdk, call, kind).form == FailureForm::ErrorResponse
    }

    #[test]
    fn a_refusal_that_no_retry_can_cure_affects_only_its_call() {
        let calls =
            [CallType::Instance, CallType::Subscribe, CallType::Query, CallType::ServiceList];
        for (sdk, call) in SDKS.into_iter().flat_map(|sdk| calls.map(|call| (sdk, call))) {
            for kind in [RefusalKind::Malformed, RefusalKind::Denied, RefusalKind::TooLarge] {
                assert!(!suspends(sdk, call, kind), "{sdk:?} {call:?} {kind:?}");
            }
        }
    }

    #[test]
    fn an_unsupported_call_gets_its_own_failure_from_an_overloaded_node_too() {
        assert!(!SDKS.into_iter().any(|sdk| may_shed(sdk, CallType::Unknown)));
    }

    #[test]
    fn go_and_rust_retry_after_a_temporary_refusal() {
        for call in [CallType::Instance, CallType::Query, CallType::ServiceList] {
            for kind in [RefusalKind::Busy, RefusalKind::Unavailable] {
                assert!(suspends(GO, call, kind) && suspends(Sdk::Rust, call, kind));
            }
        }
    }

    #[test]
    fn a_failed_list_of_service_names_spares_the_other_calls_of_java_and_python() {
        for sdk in [JAVA, Sdk::Python] {
            assert!(!suspends(sdk, CallType::ServiceList, RefusalKind::Unavailable), "{sdk:?}");
        }
    }

    #[test]
    fn balancing_moves_only_java_and_only_an_operator_names_a_node_to_go() {
        let moved = SDKS.into_iter().filter(|&it| move_method(it, MoveCause::Balancing).is_some());

        assert_eq!(Vec::from_iter(moved), [JAVA]);
        assert_eq!(move_method(GO, MoveCause::EvenLoad), Some(MoveMethod::Close));
        assert_eq!(move_method(GO, MoveCause::Operator), Some(MoveMethod::Redirect));
    }
}
