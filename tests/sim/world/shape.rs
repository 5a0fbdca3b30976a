//! The shape of a cluster: the roles and the zone of each node. Each process draws its own number of cores.

use std::fmt;

use rollcall_cluster::link::Roles;

use super::NODES_MAX;
use crate::random::Random;

/// The letter of each combination of roles.
const LETTERS: [(u8, Roles); 5] = [
    (b'a', Roles::ALL),
    (b'w', Roles { session: true, data: true, meta: false }),
    (b'm', Roles { session: false, data: false, meta: true }),
    (b'd', Roles { session: false, data: true, meta: false }),
    (b's', Roles { session: true, data: false, meta: false }),
];
/// Small clusters are preferred, because they take less time to simulate.
const SIZES: [usize; 16] = [5, 5, 5, 5, 5, 5, 6, 6, 7, 7, 7, 8, 9, 10, 11, 12];
/// The fewest nodes of a serving role. With one, no client could move and no slot would have a replica.
const TIER_MIN: usize = 2;

/// The meta nodes come first.
#[derive(Clone, Copy, Default)]
pub(crate) struct Shape {
    pub(super) nodes: usize,
    letters: [u8; NODES_MAX],
    zones: [u8; NODES_MAX],
}

impl Shape {
    /// Reads one word for each node, such as `m0 d1 s1`: the letter of its roles, and its zone.
    pub(crate) fn parse(text: &str) -> Self {
        let mut shape = Self::default();
        for word in text.split(' ').map(str::as_bytes) {
            shape.add(word[0], word[1] - b'0');
        }
        shape
    }

    /// Five to twelve nodes with one, three or five meta nodes, in up to three zones of any size.
    pub(super) fn draw(random: &mut Random) -> Self {
        let nodes = SIZES[random.index(SIZES.len())];
        let meta_nodes = [1, 3, 3, 3, 5, 5][random.index(6)];
        let has_tiers = nodes >= meta_nodes + 2 * TIER_MIN && random.chance(700);
        let has_meta_tier = has_tiers || nodes >= meta_nodes + TIER_MIN && random.chance(250);
        let is_mixed = random.chance(300);
        let zones = [1, 2, 3, 3][random.index(4)];
        let mut shape = Self::default();
        for node in 0..nodes {
            let letter = match node.checked_sub(meta_nodes) {
                None if has_meta_tier => b'm',
                None => b'a',
                Some(rank) if has_tiers && rank < 2 * TIER_MIN => b"ds"[rank % 2],
                Some(_) if has_tiers => b"ds"[random.index(2)],
                Some(rank) if is_mixed && rank >= TIER_MIN => b"wds"[random.index(3)],
                Some(_) => b'w',
            };
            let zone = if node < meta_nodes { node % zones } else { random.index(zones) };
            shape.add(letter, zone as u8);
        }
        shape
    }

    fn add(&mut self, letter: u8, zone: u8) {
        (self.letters[self.nodes], self.zones[self.nodes]) = (letter, zone);
        self.nodes += 1;
    }

    pub(super) fn roles_of(&self, node: usize) -> Roles {
        let known = LETTERS.iter().find(|(letter, _)| *letter == self.letters[node]);
        known.expect("a known letter").1
    }

    pub(super) fn zone_of(&self, node: usize) -> usize {
        self.zones[node].into()
    }

    pub(super) fn meta_nodes(&self) -> usize {
        (0..self.nodes).filter(|&node| self.roles_of(node).meta).count()
    }

    pub(super) fn zones(&self) -> usize {
        (0..self.nodes).map(|node| self.zone_of(node) + 1).max().unwrap_or_default()
    }

    /// Whether the meta nodes have no other role.
    pub(crate) fn has_meta_tier(&self) -> bool {
        self.letters[0] == b'm'
    }

    /// Whether every node has one role.
    pub(crate) fn has_tiers(&self) -> bool {
        self.letters[..self.nodes].iter().all(|letter| b"mds".contains(letter))
    }
}

impl fmt::Debug for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = |node: usize| format!("{}{}", char::from(self.letters[node]), self.zones[node]);
        f.write_str(&Vec::from_iter((0..self.nodes).map(word)).join(" "))
    }
}
