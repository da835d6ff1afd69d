//! The checks of the types and the bytes of each version against the golden files.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use folkmoot_proto::client::{FoundNode, KernelOperation, StepOutcome, TxnReply};
use folkmoot_proto::codec::Compact as _;
use folkmoot_proto::frame::{Frame, from_bytes};
use folkmoot_proto::handshake::Version;
use folkmoot_proto::released;
use folkmoot_proto::reply::{KernelRefusal, Refusal, TreeOutcome};
use folkmoot_proto::servers::FEATURE_LEVEL;

use super::declarations::{self, Declaration};
use super::gated::GATED;
use super::protocol::{Contents, Protocol, TYPES, is_released, recorded};
use super::sent::PATHS;
use super::{ClientFrame, Operation, all_samples, stat};
use crate::released::request;
use crate::samples::{compare_with_golden, golden_path, line, writes_golden_files};

const STEPS: &str = "see \"Versions\" in docs/internals/design-interfaces.md";

fn assert_none(problems: impl IntoIterator<Item = String>) {
    let problems = Vec::from_iter(problems);
    let first = &problems[..problems.len().min(12)];
    let (count, first) = (problems.len(), first.join("\n"));
    assert!(count == 0, "{count} problems, {STEPS}:\n{first}");
}

/// Returns the recorded declarations of the released versions. If the newest version is not released, its
/// declarations are those of the source.
fn declarations_by_version() -> Vec<(Version, Declaration)> {
    let mut lines = recorded();
    if !is_released(Version::NEWEST) {
        lines.retain(|(version, _)| is_released(*version));
        let released = Protocol::new(&lines, Version::NEWEST);
        let mut declared = declarations::in_source();
        declared
            .retain(|it| released.0.get(&it.name).map(Declaration::to_line) != Some(it.to_line()));
        lines.extend(declared.into_iter().map(|it| (Version::NEWEST, it)));
    }
    lines
}

/// Compares lines with a golden file. For a released version, `FOLKMOOT_GOLDEN=write` only appends the
/// `required` lines that the file lacks. Each line of its file must remain among the `possible` ones.
fn compare_lines(file: &str, version: Version, required: &[&str], possible: &[&str]) {
    let mut seen = BTreeSet::new();
    let required = required.iter().filter(|line| seen.insert(**line));
    let to_text = |line: &&str| format!("{line}\n");
    if !is_released(version) {
        return compare_with_golden(file, &String::from_iter(required.map(to_text)));
    }
    let golden = fs::read_to_string(golden_path(file)).unwrap();
    let changed = golden.lines().filter(|line| !possible.contains(line));
    assert_none(changed.map(|line| {
        let (_, value) = line.split_once("  ").unwrap();
        format!("protocol {version} is released, but this line of {file} has changed: {value:.200}")
    }));
    let missing = required.filter(|line| !golden.lines().any(|known| known == **line));
    let missing = String::from_iter(missing.map(to_text));
    if writes_golden_files() && !missing.is_empty() {
        return fs::write(golden_path(file), golden + &missing).unwrap();
    }
    assert!(
        missing.is_empty(),
        "{file} lacks these lines, which FOLKMOOT_GOLDEN=write adds:\n{missing}"
    );
}

/// The bytes alone do not show a new field that fits into padding, or a new variant at the end of an enum.
#[test]
fn the_types_of_a_released_protocol_do_not_change() {
    let lines = declarations_by_version();
    let newest = Protocol::new(&lines, Version::NEWEST);
    let recorded = BTreeSet::from_iter(newest.0.values().map(Declaration::to_line));
    let declared = BTreeSet::from_iter(declarations::in_source().iter().map(Declaration::to_line));
    let added = declared.difference(&recorded).map(|line| {
        let version = Version::NEWEST;
        format!("protocol {version} is released, so this needs a new one: {line}")
    });
    let removed = recorded.difference(&declared);
    assert_none(added.chain(removed.map(|line| format!("the source no longer declares: {line}"))));

    if !is_released(Version::NEWEST) {
        let text = lines
            .iter()
            .map(|(first, it)| format!("{first} {}\n", it.to_line()));
        compare_with_golden(TYPES, &String::from_iter(text));
    }
}

/// While the newest version is not released, it takes over each changed declaration. If a number has grown into
/// padding, the samples keep their bytes and their texts, but an earlier program reads only its lower half.
#[test]
fn a_changed_type_has_a_copy_for_the_version_before() {
    let declarations = declarations_by_version();
    let mut problems = Vec::new();
    for (first, declaration) in &declarations {
        let mut forms = declarations
            .iter()
            .filter(|(_, it)| it.name == declaration.name);
        if !forms.any(|(version, _)| version < first) {
            continue;
        }
        let file = format!("src/released/v{}.rs", first.number() - 1);
        let module = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(&file));
        let copy = format!("former!({} = ", declaration.head());
        if !module.is_ok_and(|text| text.contains(&copy)) {
            let line = declaration.to_line();
            problems.push(format!(
                "{file} lacks `{copy}`, although protocol {first} changes {line}"
            ));
        }
    }
    assert_none(problems);
}

/// A changed line breaks connections to servers and clients of the same version.
#[test]
fn golden_frames() {
    let (samples, declarations) = (all_samples(), declarations_by_version());
    for version in Version::ALL {
        let protocol = Protocol::new(&declarations, version);
        let mut required = Vec::new();
        let mut possible = Vec::new();
        for sent in samples.0.iter().filter(|sent| sent.version == version) {
            let unknown = |value| protocol.contents(sent.frame, value).unknown;
            let line = sent.golden_line.as_deref();
            if let Some(line) = line.filter(|_| unknown(&sent.encoded).is_empty()) {
                possible.push(line);
                // The substitute for a later variant adds nothing, and can contain a message that is free
                // to change. A sample that only has later fields still shows variants of this version.
                let has_only_later_fields = |name: &String| protocol.0.contains_key(name);
                if unknown(&sent.sample).iter().all(has_only_later_fields) {
                    required.push(line);
                }
            }
        }
        compare_lines(
            &format!("frames-{version}.txt"),
            version,
            &required,
            &possible,
        );
    }
}

#[test]
fn each_variant_has_a_golden_line_in_each_protocol_that_has_it() {
    let (samples, declarations) = (all_samples(), declarations_by_version());
    let mut problems = Vec::new();
    for version in Version::ALL {
        let mut protocol = Protocol::new(&declarations, version);
        let file = format!("frames-{version}.txt");
        let golden = fs::read_to_string(golden_path(&file)).unwrap_or_default();
        let golden = BTreeSet::from_iter(golden.lines());
        let mut pinned = Vec::new();
        for sent in samples.0.iter().filter(|sent| sent.version == version) {
            // `golden_frames` can be writing the file at the same time.
            let has_line = |line| writes_golden_files() || golden.contains(line);
            if sent.golden_line.as_deref().is_some_and(has_line) {
                pinned.extend(protocol.contents(sent.frame, &sent.encoded).known);
            }
        }
        for name in pinned {
            protocol.0.remove(&name);
        }
        let names = protocol.0.into_keys();
        problems.extend(names.map(|name| format!("{name} has no line in {file}: add a sample")));
    }
    assert_none(problems);
}

#[test]
fn no_program_gets_a_variant_that_its_protocol_lacks() {
    let (samples, declarations) = (all_samples(), declarations_by_version());
    let mut problems = BTreeSet::new();
    let mut needless = BTreeSet::from_iter(GATED.iter().copied());
    for version in Version::ALL {
        let protocol = Protocol::new(&declarations, version);
        for sent in samples.0.iter().filter(|sent| sent.version == version) {
            let contents = protocol.contents(sent.frame, &sent.encoded);
            for name in contents.unknown {
                needless.remove(name.as_str());
                if !GATED.contains(&name.as_str()) {
                    let path = contents.known.first().map_or(sent.frame, String::as_str);
                    problems.insert(format!(
                        "protocol {version} cannot decode {name} in {path}: convert it"
                    ));
                }
            }
        }
    }
    problems.extend(
        needless
            .iter()
            .map(|name| format!("remove {name} from GATED")),
    );
    assert_none(problems);
}

/// The leader does not have the version of the client whose request it refuses. And a server forwards a call
/// by name as its operation, with the arguments that it has decoded. So a line in [`GATED`] cannot be true of
/// a refusal or an operation, or of anything within them.
#[test]
fn no_sender_claims_to_withhold_a_part_of_a_refusal_or_an_operation() {
    let needs_conversion = |name: &String| {
        let enums = [
            "Refusal::",
            "released::Refusal::",
            "KernelRefusal::",
            "KernelOperation::",
        ];
        enums.iter().any(|prefix| name.starts_with(prefix))
    };
    let (samples, declarations) = (all_samples(), declarations_by_version());
    let mut problems = BTreeSet::new();
    for version in Version::ALL {
        let protocol = Protocol::new(&declarations, version);
        for sent in samples.0.iter().filter(|sent| sent.version == version) {
            let Contents { known, unknown } = protocol.contents(sent.frame, &sent.encoded);
            if known.iter().chain(&unknown).any(needs_conversion) {
                let gated = unknown.iter().filter(|name| GATED.contains(&name.as_str()));
                problems
                    .extend(gated.map(|name| format!("no sender can withhold {name}: convert it")));
            }
        }
    }
    assert_none(problems);
}

#[test]
fn the_samples_take_each_path_of_a_request_or_a_refusal() {
    let declared = declarations::in_source();
    for (name, paths) in PATHS {
        let carriers = declared.iter().filter(|it| it.mentions().contains(&name));
        let carriers = BTreeSet::from_iter(carriers.map(|it| it.name.as_str()));
        assert_eq!(Vec::from_iter(carriers), paths, "the paths of {name}");
    }
}

/// A row that claims too early a protocol would send its variant to programs that cannot decode it.
#[test]
fn each_row_names_the_first_protocol_of_its_variant() {
    let operations = KernelOperation::samples().into_iter().map(|it| {
        let row = (it.first_version(), it.feature_level());
        (format!("KernelOperation::{it:?}"), row)
    });
    let refusals = KernelRefusal::samples().into_iter().map(|it| {
        let row = (it.first_version(), it.feature_level());
        (format!("KernelRefusal::{it:?}"), row)
    });
    let declarations = declarations_by_version();
    let mut problems = Vec::new();
    for (sample, (claimed, level)) in operations.chain(refusals) {
        let name = sample.split(['(', ' ']).next().unwrap();
        assert!((1..=FEATURE_LEVEL).contains(&level), "the level of {name}");
        let forms = declarations.iter().filter(|(_, it)| it.name == name);
        if forms.map(|(first, _)| *first).min() != Some(claimed) {
            problems.push(format!(
                "the row of {name} claims protocol {claimed}, which has not added it"
            ));
        }
    }
    assert_none(problems);
}

/// Programs make these calls by name, and earlier servers get them in place of the operations. With a lower
/// level, the log would get effects that an earlier server cannot apply.
#[test]
fn golden_calls() {
    for version in Version::ALL {
        let mut operations = KernelOperation::samples();
        operations.retain(|it| it.first_version() == version);
        let lines = Vec::from_iter(operations.into_iter().map(call_line));
        let lines = Vec::from_iter(lines.iter().map(String::as_str));
        if !lines.is_empty() {
            compare_lines(&format!("calls-{version}.txt"), version, &lines, &lines);
        }
    }
}

fn call_line(sample: KernelOperation) -> String {
    let level = sample.feature_level();
    let frame = ClientFrame::Request(request(sample.into()));
    let bytes = frame.to_payload(Version::V3).unwrap();
    assert_eq!(ClientFrame::from_payload(&bytes, Version::V3), Ok(frame));
    let Ok(ClientFrame::Request(sent)) = from_bytes(&bytes) else {
        panic!("the frame is no request");
    };
    let Operation::Invoke {
        operation, payload, ..
    } = sent.operation
    else {
        panic!("{sent:?} is no call");
    };
    line(&format!("{operation} from level {level}"), &payload)
}

/// Frames and the log contain the reply to a transaction as plain bytes, so no other check covers it.
#[test]
fn golden_replies() {
    let node = FoundNode::new("/a".to_owned(), vec![1], stat(), Some(2));
    let reply = TxnReply {
        succeeded: true,
        outcomes: vec![
            StepOutcome::Tree(TreeOutcome::Set { version: 3 }),
            StepOutcome::Read(None),
            StepOutcome::Read(Some(node)),
        ],
    };
    let bytes = reply.to_compact();
    assert_eq!(TxnReply::from_compact(&bytes), Ok(reply));
    let line = line("txn", &bytes);
    compare_lines("replies-6.txt", Version::V6, &[&line], &[&line]);
}

/// The log and earlier protocols have the names of a refusal's facts, and programs read them as details. Only
/// the message is free to change.
#[test]
fn golden_rejections() {
    for version in Version::ALL {
        let mut refusals = KernelRefusal::samples();
        refusals.retain(|it| it.first_version() == version);
        let lines = Vec::from_iter(refusals.into_iter().map(rejection_line));
        let lines = Vec::from_iter(lines.iter().map(String::as_str));
        if !lines.is_empty() {
            compare_lines(
                &format!("rejections-{version}.txt"),
                version,
                &lines,
                &lines,
            );
        }
    }
}

fn rejection_line(sample: KernelRefusal) -> String {
    let rejection = released::Refusal::from(Refusal::Kernel(sample.clone()));
    let released::Refusal::Rejected { code, details, .. } = rejection else {
        panic!("{rejection:?} is no rejection");
    };
    format!("{code} {details:?}  {sample:?}")
}
