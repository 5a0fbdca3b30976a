//! What Nacos refuses to register. Other requests are not checked, so that Nacos clients can read
//! and remove whatever exists.

use std::ops::Deref;

use super::timers::HeartbeatTimer;
use super::{Instance, NacosService, split_group};

const NAMESPACE_CHARS_MAX: usize = 64;
const GROUP_CHARS_MAX: usize = 128;
const CLUSTER_CHARS_MAX: usize = 64;
const IP_CHARS_MAX: usize = 128;

/// Checks the names in a registration.
pub fn check_names(
    service: &NacosService<impl Deref<Target = str>>,
    instances: &[Instance],
) -> Result<(), String> {
    check_word("namespace", &service.namespace, "-_", NAMESPACE_CHARS_MAX)?;
    check_word("groupName", &service.group, "-_:.", GROUP_CHARS_MAX)?;
    let name: &str = &service.name;
    // Nacos takes any first character but this one.
    let rest = &name[name.ceil_char_boundary(1)..];
    if name.starts_with('@') || split_group(name).is_some() || has_forbidden(rest) {
        return Err(
            "serviceName must not start with @, or contain @@, spaces or Chinese characters"
                .to_owned(),
        );
    }
    for Instance { ip, cluster, .. } in instances {
        check_word("clusterName", cluster, "-_", CLUSTER_CHARS_MAX)?;
        if (ip.len() > IP_CHARS_MAX && ip.chars().count() > IP_CHARS_MAX) || has_forbidden(ip) {
            return Err(format!(
                "ip must be an IP address or a host name: limit is {IP_CHARS_MAX} characters"
            ));
        }
    }
    Ok(())
}

/// The further checks of an instance that is registered alone, and not as a persistent one over gRPC.
pub fn check_single(instance: &Instance) -> Result<(), String> {
    check_word("clusterName", &instance.cluster, "-", CLUSTER_CHARS_MAX)?;
    // A client that sets no interval may send heartbeats at a pace of its own.
    let Some(interval) = HeartbeatTimer::Interval.set_by(instance) else {
        return Ok(());
    };
    for timer in [HeartbeatTimer::Unhealthy, HeartbeatTimer::Removed] {
        if timer.of(instance) < interval {
            let (interval, timeout) = (HeartbeatTimer::Interval.key(), timer.key());
            return Err(format!("{interval} must not exceed {timeout}"));
        }
    }
    Ok(())
}

fn check_word(field: &str, text: &str, marks: &str, chars_max: usize) -> Result<(), String> {
    let is_allowed = |it: u8| it.is_ascii_alphanumeric() || marks.as_bytes().contains(&it);
    if text.len() <= chars_max && text.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(format!(
        "{field} may have only letters, digits and {marks:?}, and its limit is {chars_max} characters"
    ))
}

fn has_forbidden(text: &str) -> bool {
    // Most names need not be decoded.
    !text.bytes().all(|it| it.is_ascii_graphic()) && text.contains(is_forbidden)
}

fn is_forbidden(character: char) -> bool {
    character.is_ascii_whitespace() || ('\u{4e00}'..='\u{9fa5}').contains(&character)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(namespace: &str, group: &str, name: &str, instance: &str) -> Result<(), String> {
        let service = NacosService {
            namespace: namespace.to_owned(),
            group: group.to_owned(),
            name: name.to_owned(),
        };
        let instance = Instance::parse(instance).expect("an instance");
        check_single(&instance).and(check_names(&service, &[instance]))
    }

    #[test]
    fn the_names_that_frameworks_use_are_accepted() {
        let dubbo = "providers:com.example.Echo$Inner:1.0:a/b";

        assert_eq!(check("", "", dubbo, "[::1]:80"), Ok(()));
        assert_eq!(check("a_b-1", "a:b.c", "a@b", "a:1?nacos.cluster=a-1"), Ok(()));
    }

    #[test]
    fn an_error_names_the_field() {
        let slow = "a:1?preserved.heart.beat.interval=15001";
        for (result, field) in [
            (check("a.b", "", "a", "a:1"), "namespace"),
            (check("", "a b", "a", "a:1"), "groupName"),
            (check("", "", "@a", "a:1"), "serviceName"),
            (check("", "", "a b", "a:1"), "serviceName"),
            (check("", "", "a@@b", "a:1"), "serviceName"),
            (check("", "", "a", "a:1?nacos.cluster=a,b"), "clusterName"),
            (check("", "", "a", "a:1?nacos.cluster=a_b"), "clusterName"),
            (check("", "", "a", slow), "preserved.heart.beat.interval"),
        ] {
            assert!(result.expect_err(field).starts_with(field), "{field}");
        }
    }
}
