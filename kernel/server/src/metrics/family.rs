//! A family of series with one name, and its encoding.

use std::fmt;
use std::time::{Duration, SystemTime};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet, prometheus_text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use super::figures::Histogram;

#[derive(Debug)]
pub(super) struct Family {
    /// The name as it is scraped, so that of a counter ends with `_total`.
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    pub(super) kind: MetricType,
    pub(super) labels: &'static [&'static str],
    /// The values of the labels, and that of the series. An empty label is left out.
    series: Vec<(Vec<String>, f64)>,
    histogram: Option<Histogram>,
}

/// A value of a series. Times are in seconds.
pub(super) trait Number {
    fn number(self) -> f64;
}

macro_rules! numbers {
    ($($type:ty => $convert:expr,)*) => {$(
        impl Number for $type {
            fn number(self) -> f64 {
                let convert: fn(Self) -> f64 = $convert;
                convert(self)
            }
        }
    )*};
}

numbers! {
    f64 => |value| value,
    bool => f64::from,
    u32 => f64::from,
    u64 => |value| value as f64,
    usize => |value| value as f64,
    Duration => |value| value.as_secs_f64(),
    SystemTime => |at| at.duration_since(Self::UNIX_EPOCH).map_or(0.0, Number::number),
}

pub(super) fn gauge(name: &'static str, help: &'static str) -> Family {
    Family {
        name,
        help,
        kind: MetricType::Gauge,
        labels: &[],
        series: Vec::new(),
        histogram: None,
    }
}

pub(super) fn counter(name: &'static str, help: &'static str) -> Family {
    Family {
        kind: MetricType::Counter,
        ..gauge(name, help)
    }
}

pub(super) fn histogram(name: &'static str, help: &'static str, histogram: Histogram) -> Family {
    Family {
        kind: MetricType::Histogram,
        histogram: Some(histogram),
        ..gauge(name, help)
    }
}

impl Family {
    /// Adds the only series.
    pub(super) fn is(self, value: impl Number) -> Self {
        self.if_known(Some(value))
    }

    /// Adds the only series, if there is a value.
    pub(super) fn if_known(self, value: Option<impl Number>) -> Self {
        self.with(&[], value.map(|value| (Vec::new(), value)))
    }

    /// Adds a series for each value of one label.
    pub(super) fn by(
        self,
        label: &'static [&'static str; 1],
        series: impl IntoIterator<Item = (impl ToString, impl Number)>,
    ) -> Self {
        let series = series.into_iter();
        self.with(
            label,
            series.map(|(of, value)| (vec![of.to_string()], value)),
        )
    }

    /// Adds series with several labels.
    pub(super) fn with(
        mut self,
        labels: &'static [&'static str],
        series: impl IntoIterator<Item = (Vec<String>, impl Number)>,
    ) -> Self {
        let series = series.into_iter();
        self.series = series.map(|(of, value)| (of, value.number())).collect();
        self.labels = labels;
        self
    }

    fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        // The encoder adds the suffix.
        let name = self.name.strip_suffix("_total").unwrap_or(self.name);
        let mut encoder = encoder.encode_descriptor(name, self.help, None, self.kind)?;
        if let Some(histogram) = &self.histogram {
            let (sum, buckets) = (histogram.sum.number(), histogram.buckets());
            let count = buckets.iter().map(|(_, count)| count).sum();
            encoder.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)?;
        }
        for (values, value) in &self.series {
            let labels = self.labels.iter().copied().zip(values);
            let labels: Vec<_> = labels.filter(|(_, value)| !value.is_empty()).collect();
            let mut encoder = encoder.encode_family(&labels)?;
            match self.kind {
                MetricType::Counter => encoder.encode_counter::<NoLabelSet, _, f64>(value, None)?,
                _ => encoder.encode_gauge(value)?,
            }
        }
        Ok(())
    }
}

#[derive(Debug)]
struct Families(Vec<Family>);

impl Collector for Families {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let has_values = |family: &&Family| family.histogram.is_some() || !family.series.is_empty();
        let mut families = self.0.iter().filter(has_values);
        families.try_for_each(|family| family.encode(&mut encoder))
    }
}

/// Returns the families in the text format, with these labels on each series.
pub(super) fn encode(families: Vec<Family>, labels: &[(&'static str, String)]) -> String {
    let labels = labels.iter().cloned();
    let mut registry = Registry::with_labels(labels.map(|(name, of)| (name.into(), of.into())));
    registry.register_collector(Box::new(Families(families)));
    let mut text = String::new();
    // Writing to a string cannot fail.
    let _ = prometheus_text::encode(&mut text, &registry);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_break_the_format() {
        let series = [("/a\"} 1\\", f64::INFINITY), ("", f64::INFINITY)];
        let family = counter("a_total", "A.").by(&["mount"], series);
        let text = encode(vec![family], &[("id", "1".to_owned())]);
        let lines = [
            "# HELP a_total A.",
            "# TYPE a_total counter",
            r#"a_total{id="1",mount="/a\"} 1\\"} +Inf"#,
            r#"a_total{id="1"} +Inf"#,
        ];
        assert_eq!(text.lines().collect::<Vec<_>>(), lines);
    }
}
