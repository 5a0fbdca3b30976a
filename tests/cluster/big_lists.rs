//! A list of many megabytes reaches every client that keeps reading, without disrupting its other
//! services.

use std::ops::Range;

use rollcall_tests::{RawClient, Registration, Rollcall, Text};

const FULL: Range<usize> = 21 * MIB..22 * MIB;
const MIB: usize = 1 << 20;

/// Publishes 7 MiB of strings, a little less than the frame limit.
fn publish_big(client: &mut RawClient, name: &str, version: i64, letter: char) {
    let text = Text::from(letter.to_string().repeat(64 * 1024));
    let strings = vec![text; 7 * MIB / (64 * 1024)];
    let registration = Registration::new("big", name).version(version);
    client.register_ok(&registration.publish(Some(&strings)));
}

/// Reads pushes until one has arrived in each length range. Returns their lengths.
fn hears<const N: usize>(client: &mut RawClient, ranges: [Range<usize>; N]) -> [usize; N] {
    let mut heard = [0; N];
    while heard.contains(&0) {
        let length = client.push("ReceivedData").content.len();
        for (range, heard) in ranges.iter().zip(&mut heard) {
            if range.contains(&length) {
                *heard = length;
            }
        }
    }
    heard
}

on_one_and_two_cores! {
    /// Three publishers of 7 MiB each and a reader limited to 3 MiB/s. The list and another service
    /// change during the transfer.
    fn a_list_of_21_mib_reaches_a_slow_reader_and_cuts_nobody(cores: usize) {
        let node = Rollcall::start(cores);
        let mut publishers: Vec<_> = (0..3).map(|_| node.client()).collect();
        for (number, publisher) in publishers.iter_mut().enumerate() {
            publish_big(publisher, &format!("p{number}"), 1, 'a');
        }
        let mut readers: Vec<_> = (0..3).map(|_| node.client()).collect();
        readers.push(RawClient::connect_slowly(node.addresses.bolt, 3 << 20));
        for reader in &mut readers {
            reader.register_ok(&Registration::new("small", "s").subscribe("zone"));
            reader.send(&Registration::new("big", "b").subscribe("zone"));
        }
        let fast = readers.len() - 1;
        let mut long = 0;
        for reader in &mut readers[..fast] {
            [long] = hears(reader, [FULL]);
        }

        let mut other = node.client();
        let change = "a change that makes the list longer".repeat(20_000);
        for service in ["big", "small"] {
            let registration = Registration::new(service, "change");
            other.register_ok(&registration.publish(Some(&[change.as_str().into()])));
        }

        let longer = long + change.len()..22 * MIB;
        for reader in &mut readers {
            hears(reader, [longer.clone(), change.len()..MIB]);
        }
        assert_eq!(node.metric("rollcall_connections_closed_total{reason=\"slow_reader\"}"), 0);
    }
}
