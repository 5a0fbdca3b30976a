//! The page of a list that a request asks for.

use serde_json::{Value, json};

use crate::nacos::Form;

use super::ToolApi;

/// A page number, counted from 1, and a page size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NacosPage {
    number: usize,
    size: usize,
}

impl NacosPage {
    /// The page that has every item.
    pub const ALL: Self = Self { number: 1, size: usize::MAX };

    /// Parses `pageNo` and `pageSize`. As in Nacos, v3 refuses values below 1, while the earlier
    /// versions read such a number as the first page.
    pub fn from_form(form: &Form, api: ToolApi, default_size: usize) -> Result<Self, String> {
        let (number, size) = (form.number::<i64>("pageNo")?, form.number::<i64>("pageSize")?);
        let (number_min, size_min) = match api {
            ToolApi::V1 | ToolApi::V2 => (i64::MIN, 0),
            ToolApi::V3 => (1, 1),
        };
        let checked = |name, value: Option<i64>, min| match value {
            Some(value) if value < min => Err(format!("parameter {name} must be at least {min}")),
            _ => Ok(value.map(|it| usize::try_from(it).unwrap_or(0))),
        };
        Ok(Self {
            number: checked("pageNo", number, number_min)?.unwrap_or(1).max(1),
            size: checked("pageSize", size, size_min)?.unwrap_or(default_size),
        })
    }

    /// Limits the page size.
    #[must_use]
    pub fn at_most(self, size: usize) -> Self {
        let size = self.size.min(size);
        Self { size, ..self }
    }

    /// The number of items up to the end of this page.
    pub fn end(self) -> usize {
        self.number.saturating_mul(self.size)
    }

    /// The positions of the items on this page.
    pub fn range(self) -> std::ops::Range<usize> {
        (self.number - 1).saturating_mul(self.size)..self.end()
    }

    /// The items on this page.
    pub fn of<T>(self, items: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
        items.into_iter().skip(self.range().start).take(self.size)
    }

    /// The fields that precede the items of a page of users, roles or permissions.
    pub fn fields(self, total: usize) -> Value {
        let pages = total.div_ceil(self.size.max(1));
        json!({"totalCount": total, "pageNumber": self.number, "pagesAvailable": pages})
    }

    /// The fields that precede the items of a v3 page. Nacos counts an empty page after a full one.
    pub fn v3_fields(self, total: usize) -> Value {
        let full = total.checked_div(self.size).filter(|_| total > 0);
        json!({
            "totalCount": total,
            "pageNumber": self.number,
            "pagesAvailable": full.map_or(0, |full| full + 1),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn items(api: ToolApi, number: &str, size: &str) -> Result<Vec<u8>, String> {
        let form = Form::new([("pageNo", number), ("pageSize", size)].into_iter());
        Ok(NacosPage::from_form(&form, api, 4)?.of(1..=5).collect())
    }

    #[test]
    fn any_number_gives_a_page_or_an_error() {
        let (min, max) = (i64::MIN.to_string(), i64::MAX.to_string());
        for (number, size, expected) in [
            ("", "", &[1, 2, 3, 4][..]),
            ("2", "2", &[3, 4]),
            ("3", "2", &[5]),
            ("4", "2", &[]),
            ("0", "2", &[1, 2]),
            (&min, "2", &[1, 2]),
            ("1", "0", &[]),
            ("1", &max, &[1, 2, 3, 4, 5]),
            (&max, &max, &[]),
        ] {
            assert_eq!(items(ToolApi::V1, number, size).as_deref(), Ok(expected));
        }
        for (api, number, size) in [
            (ToolApi::V1, "1", "-1"),
            (ToolApi::V2, "first", "1"),
            (ToolApi::V3, "0", "1"),
            (ToolApi::V3, "1", "0"),
        ] {
            assert!(items(api, number, size).is_err(), "{number} {size}");
        }
    }
}
