//! The working tree runs the programs that were written against release 88c3e5c3.

use folkmoot_conformance::{Program, start_cluster};
use folkmoot_e2e::Cluster;
use folkmoot_test_needs::{Need, available};

use crate::programs_52391498::{go_program, run};

fn cluster_with_recipes() -> Cluster {
    let cluster = start_cluster(1);
    for recipe in ["lock", "election", "queue"] {
        let path = format!("/{recipe}s");
        cluster.cli().run_ok(&["mount", "add", &path, recipe]);
    }
    cluster
}

#[test]
fn the_rust_program_runs() {
    let cluster = cluster_with_recipes();
    run(cluster.cli().command_of("client-88c3e5c3", &[]), "Rust");
}

#[test]
fn the_admin_program_runs() {
    let cluster = start_cluster(1);
    run(cluster.cli().command_of("admin-88c3e5c3", &[]), "admin");
}

#[test]
fn the_python_program_runs() {
    if !available(Need::Python) {
        return;
    }
    let program = Program::python("tests/released/88c3e5c3/python/program_88c3e5c3.py");
    let cluster = cluster_with_recipes();
    run(
        program.command(&cluster.folder(), &cluster.endpoint(1)),
        "Python",
    );
}

#[test]
fn the_go_program_runs() {
    if !available(Need::Go) {
        return;
    }
    let program = go_program("88c3e5c3");
    let cluster = cluster_with_recipes();
    run(
        program.command(&cluster.folder(), &cluster.endpoint(1)),
        "Go",
    );
}
