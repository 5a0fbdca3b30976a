//! Places in the tables of a session core, each table with a type of its own: a number of one is never taken for that of another.

use std::num::NonZeroU32;

/// Names the entries of a table.
pub(in crate::session) trait TableIndex: Copy {
    /// Where the table has it.
    fn position(self) -> usize;
}

/// Declares the index of one table. It is one more than the position, so that an absent one takes no room of its own.
macro_rules! index {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub(in crate::session) struct $name(NonZeroU32);

        impl $name {
            pub(in crate::session) fn of(position: usize) -> Self {
                let number = u32::try_from(position + 1).ok().and_then(NonZeroU32::new);
                Self(number.expect("memory ends before this many entries"))
            }

        }

        impl TableIndex for $name {
            fn position(self) -> usize {
                self.0.get() as usize - 1
            }
        }
    };
}

index!(
    /// A connection.
    ConnectionIndex
);
index!(
    /// A part of a datum that somebody here subscribes to.
    TopicIndex
);
index!(
    /// Subscribers of one connection that get the same bytes.
    GroupIndex
);
index!(
    /// A push on its way.
    PushIndex
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_absent_index_takes_no_room() {
        assert_eq!(size_of::<Option<GroupIndex>>(), size_of::<u32>());
        assert_eq!(
            [0, 7].map(|position| GroupIndex::of(position).position()),
            [0, 7]
        );
    }
}
