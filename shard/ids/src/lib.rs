//! The numbers of a process's shards and log directories. Each has its own type, so that swapped
//! arguments do not compile. Both index vectors and slices directly. [`WallTime`] is a type for the
//! same reason.
//!
//! They have a crate of their own because the state machines need them too, and those must not
//! depend on the runtime.
#![forbid(unsafe_code)]

mod wall_time;

use std::fmt;
use std::ops::{Index, IndexMut};

pub use self::wall_time::WallTime;

macro_rules! position {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub struct $name(pub u16);

        impl $name {
            /// The one with the number 0, which always exists.
            pub const FIRST: Self = Self(0);

            /// The one at this position of a table. Panics above 65,535.
            #[inline]
            pub fn at(index: usize) -> Self {
                Self(u16::try_from(index).expect("there are at most 65,536"))
            }

            /// Its position in a table.
            #[inline]
            pub fn index(self) -> usize {
                usize::from(self.0)
            }

            /// The first `count`, in order.
            pub fn all(count: usize) -> impl Iterator<Item = Self> + Clone {
                (0..count).map(Self::at)
            }

            /// Pairs each entry of a table with its number.
            pub fn enumerate<I: IntoIterator>(table: I) -> impl Iterator<Item = (Self, I::Item)> {
                table.into_iter().enumerate().map(|(index, entry)| (Self::at(index), entry))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(out)
            }
        }

        indexes!($name, [T]);
        indexes!($name, Vec<T>);
    };
}

macro_rules! indexes {
    ($name:ident, $table:ty) => {
        impl<T> Index<$name> for $table {
            type Output = T;

            fn index(&self, at: $name) -> &T {
                &self[at.index()]
            }
        }

        impl<T> IndexMut<$name> for $table {
            fn index_mut(&mut self, at: $name) -> &mut T {
                &mut self[at.index()]
            }
        }
    };
}

position! {
    /// A shard of this process. The first shard also does the work that a broker does only once,
    /// such as writing the checkpoint files.
    ShardId
}

position! {
    /// One of the log directories that this process has opened. Unlike the directory's id in
    /// `meta.properties`, the number can change with a restart.
    DirIndex
}
