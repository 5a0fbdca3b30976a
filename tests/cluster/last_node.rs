//! The last node of a cluster keeps serving after the others have died.
