//! A setting that lists IP addresses and networks.

use std::str::FromStr;

use rollcall_protocol::support::networks::Networks;
use serde::{Serialize, Serializer};

use super::items;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetworkList(pub Networks);

impl FromStr for NetworkList {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        Networks::parse(items(text)).map(Self).ok_or(())
    }
}

impl Serialize for NetworkList {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.texts())
    }
}
