//! The Redis client, using `SUBSCRIBE` and `PUBLISH`. The message carries the value, and nothing is
//! stored.

use std::io;

use super::{LatestValue, PubSubProtocol, Received, first_line, invalid, number};

const CHANNEL: &str = "com.example.Fanout";

/// Clients of one channel.
#[derive(Debug, Default)]
pub(super) struct Redis {
    newest: LatestValue,
}

impl Redis {
    /// Parses an array reply: a subscription confirmation or a message.
    fn parts(
        &self,
        bytes: &[u8],
        head: usize,
        count: usize,
    ) -> io::Result<Option<(Received, usize)>> {
        let mut parts = [&bytes[..0]; 3];
        if count != parts.len() {
            return Err(invalid(format!("a reply of {count} parts, not {}", parts.len())));
        }
        let mut at = head;
        for part in &mut parts {
            let Some((found, len)) = part_of(&bytes[at..])? else {
                return Ok(None);
            };
            *part = found;
            at += len;
        }
        let received = match parts[0] {
            b"subscribe" => Received::Ready(0),
            b"message" => self.newest.check(parts[2]),
            _ => Received::Wrong,
        };
        Ok(Some((received, at)))
    }
}

/// Parses a bulk string or an integer. Returns it and its length including framing.
fn part_of(bytes: &[u8]) -> io::Result<Option<(&[u8], usize)>> {
    let Some((line, head)) = first_line(bytes) else {
        return Ok(None);
    };
    match line.split_first() {
        Some((b':', digits)) => Ok(Some((digits, head))),
        Some((b'$', digits)) => {
            let end = head + number(digits)?;
            Ok((bytes.len() >= end + 2).then(|| (&bytes[head..end], end + 2)))
        }
        _ => Err(invalid("a part that is neither string nor number")),
    }
}

impl PubSubProtocol for Redis {
    fn subscribe(&mut self, _: usize, out: &mut Vec<u8>) {
        command(out, &["SUBSCRIBE", CHANNEL]);
    }

    fn publish(&mut self, change: u64, text: &str, out: &mut Vec<u8>) {
        self.newest.set(change, text);
        command(out, &["PUBLISH", CHANNEL, text]);
    }

    fn ping(&mut self, out: &mut Vec<u8>) {
        command(out, &["PING"]);
    }

    fn parse_message(
        &mut self,
        _: usize,
        bytes: &[u8],
        _: &mut Vec<u8>,
    ) -> io::Result<Option<(Received, usize)>> {
        let Some((line, len)) = first_line(bytes) else {
            return Ok(None);
        };
        match line.split_first() {
            Some((b'*', count)) => self.parts(bytes, len, number(count)?),
            Some((b'+', b"PONG")) => Ok(Some((Received::Pong, len))),
            // The reply to `PUBLISH`: the number of receivers.
            Some((b':', _)) => Ok(Some((Received::Nothing, len))),
            _ => Err(invalid(String::from_utf8_lossy(line))),
        }
    }
}

fn command(out: &mut Vec<u8>, words: &[&str]) {
    out.extend_from_slice(format!("*{}\r\n", words.len()).as_bytes());
    for word in words {
        out.extend_from_slice(format!("${}\r\n{word}\r\n", word.len()).as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_parsed_when_it_is_complete() {
        let mut redis = Redis::default();
        redis.publish(7, "seven", &mut Vec::new());
        let message = b"*3\r\n$7\r\nmessage\r\n$2\r\nch\r\n$5\r\nseven\r\n";

        for len in 0..message.len() {
            let received = redis.parse_message(1, &message[..len], &mut Vec::new());
            assert_eq!(received.expect("no fault"), None);
        }
        let received = redis.parse_message(1, message, &mut Vec::new()).expect("no fault");
        assert_eq!(received, Some((Received::Value(7), message.len())));
    }

    #[test]
    fn a_message_of_another_text_is_wrong() {
        let mut redis = Redis::default();
        redis.publish(7, "seven", &mut Vec::new());

        let old = b"*3\r\n$7\r\nmessage\r\n$2\r\nch\r\n$3\r\nsix\r\n";
        let received = redis.parse_message(1, old, &mut Vec::new()).expect("no fault");

        assert_eq!(received, Some((Received::Wrong, old.len())));
    }

    #[test]
    fn a_server_error_is_returned() {
        let mut redis = Redis::default();

        let received = redis.parse_message(1, b"-ERR max number of clients\r\n", &mut Vec::new());

        let error = received.expect_err("an error");
        assert_eq!(error.to_string(), "-ERR max number of clients");
    }
}
