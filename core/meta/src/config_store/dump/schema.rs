//! The two tables as Nacos defines them for MySQL.

use std::ops::Range;

/// The number of values that are kept of a row.
pub(super) const FIELDS_MAX: usize = 9;
/// The field of the primary key.
pub(super) const ID: usize = 0;
/// The usual tables of a dump. Another name may be a misspelling of an imported table.
pub(super) const NACOS_TABLES: &str = "config_info tenant_info his_config_info config_info_aggr \
    group_capacity tenant_capacity users roles permissions";

pub(super) struct TableSchema {
    pub(super) name: &'static str,
    /// All columns in order, for a script that does not create the table.
    pub(super) columns: &'static str,
    /// How many of them the oldest Nacos has.
    pub(super) columns_min: usize,
    /// The columns whose values are kept.
    pub(super) fields: &'static [&'static str],
    /// The fields of the unique key.
    pub(super) unique: Range<usize>,
}

pub(super) static SCHEMAS: [TableSchema; 2] = [
    TableSchema {
        name: "config_info",
        columns: "id data_id group_id content md5 gmt_create gmt_modified src_user src_ip app_name \
                  tenant_id c_desc c_use effect type c_schema encrypted_data_key",
        columns_min: 16,
        fields: &[
            "id",
            "tenant_id",
            "group_id",
            "data_id",
            "content",
            "type",
            "app_name",
            "c_desc",
            "encrypted_data_key",
        ],
        unique: 1..4,
    },
    TableSchema {
        name: "tenant_info",
        columns: "id kp tenant_id tenant_name tenant_desc create_source gmt_create gmt_modified",
        columns_min: 8,
        fields: &["id", "kp", "tenant_id", "tenant_name", "tenant_desc"],
        unique: 1..3,
    },
];

impl TableSchema {
    pub(super) fn field(&self, column: &str) -> Option<usize> {
        self.fields.iter().position(|it| *it == column)
    }
}

/// The position in [`SCHEMAS`] of the table with this name.
pub(super) fn position(name: &[u8]) -> Option<usize> {
    SCHEMAS.iter().position(|it| it.name.as_bytes() == name)
}
