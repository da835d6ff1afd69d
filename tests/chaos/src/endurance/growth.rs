//! Decides whether a measurement keeps growing.
//!
//! The first of five equal parts of the samples is the warm-up. Each other part has a floor: the value
//! that a tenth of its samples stay below. Spikes and sawteeth leave the floor alone, and a leak raises it.
//! The largest rise between two floors does not count, because a single step is no leak.

const PARTS: usize = 5;
const PART_SAMPLES_MIN: usize = 20;

/// The rise that is only noise: the larger of an amount, and a share of the first floor.
#[derive(Clone, Copy)]
pub(super) struct Tolerance {
    pub(super) amount: f64,
    pub(super) share: f64,
}

pub(super) struct Trend {
    pub(super) floors: Vec<f64>,
    pub(super) keeps_growing: bool,
}

/// Returns the trend of samples in the order of time, or none if they are too few.
pub(super) fn trend(samples: &[f64], tolerance: Tolerance) -> Option<Trend> {
    let length = samples.len() / PARTS;
    if length < PART_SAMPLES_MIN {
        return None;
    }
    let parts = samples.rchunks_exact(length).rev().skip(1);
    let floors = Vec::from_iter(parts.filter_map(|part| percentile(part, 10)));
    let rises = floors.windows(2).map(|pair| pair[1] - pair[0]);
    let rise = rises.clone().sum::<f64>() - rises.fold(0.0, f64::max);
    Some(Trend {
        keeps_growing: rise > tolerance.amount.max(tolerance.share * floors[0]),
        floors,
    })
}

pub(super) fn percentile(values: &[f64], percent: usize) -> Option<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted.get(values.len() * percent / 100).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOLERANCE: Tolerance = Tolerance {
        amount: 2.0,
        share: 0.02,
    };

    fn grows(value: impl Fn(f64) -> f64) -> bool {
        let samples = Vec::from_iter((0..1003).map(f64::from).map(value));
        trend(&samples, TOLERANCE).unwrap().keeps_growing
    }

    #[test]
    fn a_leak_is_growth_also_in_stairs_or_from_the_middle() {
        assert!(grows(|at| 1000.0 + at));
        assert!(grows(|at| 1000.0 + at - at % 300.0));
        assert!(grows(|at| 1000.0 + at.max(500.0)));
        assert!(!grows(|at| 2000.0 - at));
    }

    #[test]
    fn a_sawtooth_hides_no_slow_leak() {
        for period in [30.0, 77.0, 130.0] {
            let sawtooth = |at: f64| 1000.0 + 500.0 * (at / period).fract();
            assert!(!grows(sawtooth), "{period}");
            assert!(grows(|at| sawtooth(at) + at / 8.0), "{period}");
        }
    }

    #[test]
    fn a_warm_up_is_no_growth() {
        assert!(!grows(|at| at.min(400.0)));
    }

    #[test]
    fn one_step_is_no_growth() {
        for step in (0..1000).step_by(10).map(f64::from) {
            assert!(!grows(|at| if at < step { 100.0 } else { 900.0 }), "{step}");
        }
    }

    #[test]
    fn spikes_are_no_growth() {
        assert!(!grows(|at| if at % 50.0 < 9.0 {
            100.0 + at
        } else {
            100.0
        }));
    }

    #[test]
    fn growth_exceeds_both_the_amount_and_the_share() {
        assert!(grows(|at| 10.0 + at / 190.0));
        assert!(!grows(|at| 10.0 + at / 210.0));
        assert!(!grows(|at| 200.0 + at / 190.0));
    }

    #[test]
    fn too_few_samples_have_no_trend() {
        assert!(trend(&[1.0; 99], TOLERANCE).is_none());
        assert!(trend(&[1.0; 100], TOLERANCE).is_some());
    }
}
