//! Typed indexes into the tables of a session core. An index of one table cannot be used with
//! another.

use std::num::NonZeroU32;

/// Identifies an entry of a table.
pub(in crate::session) trait TableIndex: Copy {
    /// The position in the table.
    fn position(self) -> usize;
}

/// Defines the index type of one table. It stores the position plus one, so an `Option` of it needs
/// no extra space.
macro_rules! index {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub(in crate::session) struct $name(NonZeroU32);

        impl $name {
            pub(in crate::session) fn of(position: usize) -> Self {
                let number = u32::try_from(position + 1).ok().and_then(NonZeroU32::new);
                Self(number.expect("the entry count fits in u32"))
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
    /// A topic.
    TopicIndex
);
index!(
    /// A subscriber group.
    GroupIndex
);
index!(
    /// An unacknowledged push.
    PushIndex
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_absent_index_takes_no_room() {
        assert_eq!(size_of::<Option<GroupIndex>>(), size_of::<u32>());
        assert_eq!([0, 7].map(|position| GroupIndex::of(position).position()), [0, 7]);
    }
}
