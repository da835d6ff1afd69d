//! The parts of the page, and their options.

use clap::ArgMatches;
use clap::parser::ValueSource;

use super::builds::INSTALL;

/// The name of each part, its expected seconds on two slow cores, and its options. The last parts are the
/// first to be skipped if the time runs out.
#[rustfmt::skip]
pub(super) const PARTS: [(&str, u64, &str); 13] = [
    ("maps", 270, "--alone --only maps --repeats 5 --partitions 100000"),
    ("loads", 2300, "--only write,read-8x1,read-8x32,local-read-64x1,local-read-8x32,lock-1x1,lock-8x1,queue,counts,watch,\
                     subtree,txn,beside-reads,failover --warm-ups 2 --repeats 5 --seconds 3 --watchers 1000"),
    ("clients", 800, "--only idle,clients,connections --repeats 3 --clients 2000 --connections 400"),
    ("skew", 70, "--only skew"),
    ("nodes", 290, "--only nodes --repeats 3 --nodes 1000000"),
    ("routers", 170, "--alone --only routers,checkpoints --repeats 5 --watchers 1000 --partitions 256"),
    ("storm", 480, "--only storm --repeats 3 --events kill-leader --fleets current:4500,gateway:4500,zookeeper:4500"),
    ("zones", 250, "--zones --only write-64x1,read-8x1 --warm-ups 2 --repeats 3 --seconds 3"),
    ("backup", 130, "--alone --only backup,replacement --repeats 5 --nodes 100000 --seconds 2"),
    ("overhead", 55, "--alone --only access,monitor --repeats 5 --seconds 1"),
    ("neighbours", 80, "--alone --only neighbours --repeats 5 --seconds 1"),
    ("gateway", 45, "--alone --gateway --only write-64x1,lock-8x1 --repeats 3 --seconds 3"),
    (INSTALL, 120, "--alone --only write-1x1,write-64x1,local-read-64x1 --generators 1 --repeats 9 --seconds 1"),
];

/// The options that the command line can override in all parts, with their values in a trial.
const SIZES: [(&str, &str); 11] = [
    ("repeats", "1"),
    ("seconds", "1"),
    ("warm-ups", "0"),
    ("generators", "2"),
    ("watchers", "20"),
    ("connections", "20"),
    ("clients", "20"),
    ("partitions", "256"),
    ("nodes", "2000"),
    ("events", "kill-leader"),
    ("fleets", "current:30,gateway:30,zookeeper:30"),
];

pub(crate) fn part_names() -> [&'static str; PARTS.len()] {
    PARTS.map(|(name, ..)| name)
}

/// Returns the options of a part, with the sizes of the command line or of a trial.
pub(super) fn options(planned: &str, given: &ArgMatches) -> String {
    let mut words: Vec<_> = planned.split(' ').map(String::from).collect();
    for (name, tiny) in SIZES {
        let (id, option) = (name.replace('-', "_"), format!("--{name}"));
        let value = if given.value_source(&id) == Some(ValueSource::CommandLine) {
            let values = given.get_raw(&id).into_iter().flatten();
            values
                .map(std::ffi::OsStr::to_string_lossy)
                .collect::<Vec<_>>()
                .join(",")
        } else if given.get_flag("trial") {
            tiny.to_owned()
        } else {
            continue;
        };
        match words.iter().position(|word| *word == option) {
            Some(at) => words[at + 1] = value,
            None => words.extend([option, value]),
        }
    }
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser as _};

    use super::*;
    use crate::arguments::Arguments;

    #[test]
    fn no_part_takes_single_samples_and_all_fit_the_time_limit() {
        for (name, _, planned) in PARTS {
            let arguments = Arguments::parse_from(format!("compare {planned}").split(' '));
            let has_longest_writes = ["maps", "routers", "backup"].contains(&name);
            let fewest = if has_longest_writes { 5 } else { 3 };
            assert!(arguments.repeats >= fewest, "{name}");
        }
        let limit = 60 * u64::from(Arguments::parse_from(["compare"]).minutes);
        assert!(PARTS.iter().map(|part| part.1).sum::<u64>() < limit);
    }

    #[test]
    fn each_part_is_a_valid_command_with_the_given_sizes() {
        for line in ["compare --nodes 7", "compare --trial --nodes 7"] {
            let given = Arguments::command().get_matches_from(line.split(' '));
            for (_, _, planned) in PARTS {
                let command = format!("compare {}", options(planned, &given));
                let arguments = Arguments::try_parse_from(command.split(' ')).unwrap();
                assert!(arguments.nodes == 7 && !arguments.updates_page());
            }
        }
    }
}
