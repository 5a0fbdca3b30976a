//! Limits for Bolt frames, Hessian bodies and the names in them.

/// Maximum size of a received Bolt frame, including its header. The Java client sends values of 1
/// MiB and more.
pub const FRAME_BYTES_MAX: usize = 8 << 20;
/// Maximum length of the class name in a Bolt frame.
pub const CLASS_NAME_BYTES_MAX: usize = 1 << 10;
/// Maximum nesting depth of Hessian values. A registration needs four levels.
pub const HESSIAN_DEPTH_MAX: usize = 64;
/// Maximum number of values in one Hessian body. Bounds the work for a body that repeats tiny
/// values.
pub const HESSIAN_VALUES_MAX: usize = 1 << 20;
/// Maximum number of class definitions in one Hessian body.
pub const HESSIAN_CLASSES_MAX: usize = 256;
/// Maximum number of fields in one Hessian class definition.
pub const HESSIAN_FIELDS_MAX: usize = 256;
/// Maximum length of a field name in a Hessian class definition, in UTF-16 units.
pub const HESSIAN_FIELD_NAME_MAX: usize = 256;
/// Maximum bytes of one Hessian body that are reread through references. Rejects, for example, an 8
/// MiB string that is referenced 10,000 times.
pub const HESSIAN_REPEATED_BYTES_MAX: usize = FRAME_BYTES_MAX;
/// Maximum length of a name: data id, group, instance id, zone, application or registration id.
pub const NAME_BYTES_MAX: usize = 1 << 10;
/// Maximum number of strings in one publisher.
pub const BOXES_PER_PUBLISHER_MAX: usize = 10_000;
