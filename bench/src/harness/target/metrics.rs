//! The metrics of a server at one time, in the Prometheus text format.

/// One response of `/metrics`.
#[derive(Debug)]
pub(crate) struct Metrics(String);

impl Metrics {
    pub(crate) fn new(text: String) -> Self {
        Self(text)
    }

    /// The sum of the series of a metric that have all these labels, such as `of="held"`. `None` if
    /// there is no such series, as in a release before the metric.
    pub(crate) fn sum(&self, name: &str, labels: &[&str]) -> Option<f64> {
        let values = self.0.lines().filter_map(|line| {
            let (series, value) = line.strip_prefix(name)?.rsplit_once(' ')?;
            let is_it = series.is_empty() || series.starts_with('{');
            let has_labels = labels.iter().all(|label| series.contains(label));
            value.parse::<f64>().ok().filter(|_| is_it && has_labels)
        });
        values.reduce(|sum, value| sum + value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_series_with_the_whole_name_and_the_labels_count() {
        let text = "# HELP links 9\nlinks{to=\"a\"} 1\nlinks{to=\"b\"} 2\nlinks_lost 4\nage 0.5\n";
        let metrics = Metrics::new(text.to_owned());

        assert_eq!(metrics.sum("links", &[]), Some(3.0));
        assert_eq!(metrics.sum("links", &["to=\"b\""]), Some(2.0));
        assert_eq!(metrics.sum("age", &[]), Some(0.5));
        assert_eq!(metrics.sum("link", &[]), None);
    }
}
