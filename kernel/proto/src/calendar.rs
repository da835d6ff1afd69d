//! Wall times as text.

use crate::WallTime;

/// Returns a time in UTC as in RFC 3339, with milliseconds. The order of these texts is that of the
/// times.
#[must_use]
pub fn time_text(time: WallTime) -> String {
    const END_OF_9999: u64 = 253_402_300_799_999;
    const DAYS_OF_400_YEARS: u64 = 146_097;
    let time = time.0.min(END_OF_9999);
    let (mut days, millis) = (time / 86_400_000, time % 86_400_000);
    let mut year = 1970 + days / DAYS_OF_400_YEARS * 400;
    days %= DAYS_OF_400_YEARS;
    let leap_day = |year: u64| {
        u64::from(year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400)))
    };
    while days >= 365 + leap_day(year) {
        days -= 365 + leap_day(year);
        year += 1;
    }
    let mut month = 1;
    for length in [31, 28 + leap_day(year), 31, 30, 31, 30, 31, 31, 30, 31, 30] {
        if days < length {
            break;
        }
        days -= length;
        month += 1;
    }
    let (hour, minute, second) = (millis / 3_600_000, millis / 60_000 % 60, millis / 1000 % 60);
    let (day, millis) = (days + 1, millis % 1000);
    format!("{year}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{millis:03}Z")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_follow_the_calendar() {
        for (millis, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_868_799_999, "2000-02-29T23:59:59.999Z"),
            (1_798_135_200_007, "2026-12-24T18:00:00.007Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
            (u64::MAX, "9999-12-31T23:59:59.999Z"),
        ] {
            assert_eq!(time_text(WallTime(millis)), text);
        }
    }
}
