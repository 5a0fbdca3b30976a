//! The weighted lists of `Accept`, `Accept-Encoding` and `Accept-Language` (RFC 9110, section 12.4.2).

/// The weight of an item without a `q` parameter. Weights are in thousandths.
const WEIGHT_MAX: u16 = 1_000;

/// The items of a weighted list. An invalid weight counts as 0, which means "not acceptable".
#[derive(Debug)]
pub struct Preferences<'a>(Vec<(&'a str, u16)>);

impl<'a> Preferences<'a> {
    /// Parses all lines of one header.
    pub fn parse(lines: impl Iterator<Item = &'a str>) -> Self {
        let items = lines.flat_map(|line| line.split(',')).map(parse_item);
        Self(items.filter(|(name, _)| !name.is_empty()).collect())
    }

    /// Whether the header is missing or lists nothing.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The first of the acceptable items with the highest weight, among those that `known` maps.
    pub fn best<T>(&self, known: impl Fn(&str) -> Option<T>) -> Option<T> {
        let acceptable = self.0.iter().filter(|(_, weight)| *weight > 0);
        let items = acceptable.filter_map(|&(name, weight)| Some((known(name)?, weight)));
        items.min_by_key(|&(_, weight)| WEIGHT_MAX - weight).map(|(item, _)| item)
    }

    /// The weight of the first of `names` that is listed. Pass the most specific name first.
    pub fn weight(&self, names: &[&str]) -> Option<u16> {
        names.iter().find_map(|name| {
            let mut items = self.0.iter();
            let item = items.find(|(listed, _)| listed.eq_ignore_ascii_case(name));
            item.map(|&(_, weight)| weight)
        })
    }
}

/// Parses an item such as `gzip;q=0.5` into its name and weight.
fn parse_item(item: &str) -> (&str, u16) {
    let mut parts = item.split(';').map(str::trim);
    let name = parts.next().unwrap_or_default();
    let mut parameters = parts.filter_map(|part| part.split_once('='));
    let weight = parameters.find(|(key, _)| key.trim().eq_ignore_ascii_case("q"));
    (name, weight.map_or(WEIGHT_MAX, |(_, it)| parse_weight(it)))
}

/// Accepts more than the grammar does: Java's `HttpURLConnection` sends `q=.2`.
fn parse_weight(text: &str) -> u16 {
    let weight = text.trim().parse::<f32>().ok();
    let weight = weight.filter(|weight| (0.0..=1.0).contains(weight));
    weight.map_or(0, |weight| (weight * f32::from(WEIGHT_MAX)).round() as u16)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_listed_name_gives_the_weight() {
        let lines = ["GZIP; Q=0.001, , br;level=1;q=0", "*;q=.2, zstd"];
        let listed = Preferences::parse(lines.into_iter());

        let weights = ["gzip", "br", "zstd", "deflate"].map(|name| listed.weight(&[name, "*"]));
        assert_eq!(weights, [Some(1), Some(0), Some(1_000), Some(200)]);
        assert_eq!(listed.weight(&["deflate"]), None);
    }

    #[test]
    fn an_invalid_weight_refuses_its_item() {
        for line in ["a;q=much", "a;q=NaN", "a;q=2", "a;q=-1", "a;q="] {
            let listed = Preferences::parse([line].into_iter());
            assert_eq!(listed.weight(&["a"]), Some(0), "{line}");
        }
    }
}
