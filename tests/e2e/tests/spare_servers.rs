//! A server may stop only if the others reach each other, and if it could start again.

use std::fs;
use std::net::TcpListener;

use folkmoot_e2e::Cluster;
use rustix::fs::{CWD, Mode, mkfifoat};

const CHECK: [&str; 2] = ["cluster", "upgrade-check"];

#[test]
fn r72_servers_that_do_not_accept_each_other_are_no_majority() {
    let (mut cluster, other) = (Cluster::start(3), Cluster::init(1));
    let cli = cluster.cli();
    cli.run_ok(&CHECK);
    // Server 3 gets its certificate from an authority that server 2 lacks.
    let read = |owner: &Cluster| fs::read_to_string(owner.folder().join("ca.pem")).unwrap();
    let both = [read(&cluster), read(&other)].concat();
    for folder in [
        cluster.folder(),
        cluster.server_folder(1),
        cluster.server_folder(3),
    ] {
        fs::write(folder.join("ca.pem"), &both).unwrap();
    }
    cli.run_ok(&["cluster", "transfer", "--to", "1"]);
    cluster.kill(3);
    let [authority, out] =
        [other.folder(), cluster.server_folder(3)].map(|it| it.display().to_string());
    cli.run_ok(&["certificate", "3", "--authority", &authority, "--out", &out]);
    cluster.start_server(3);

    let message = cluster.wait_for_problem(2, "link", true);
    assert!(message.contains("server 3 at"), "{message}");
    cli.run(&CHECK)
        .failed(1, "not-ready", "servers 2 and 3 cannot reach each other");
    cli.run(&["cluster", "remove", "1", "--accept-fewer-failures"])
        .failed(1, "servers-not-changed", "reach each other");

    fs::write(cluster.server_folder(2).join("ca.pem"), both).unwrap();
    cluster.wait_for_problem(2, "link", false);
    cli.run_ok(&CHECK);
}

#[test]
fn r72_a_server_reports_the_files_that_would_prevent_its_start() {
    let cluster = Cluster::start(3);
    let damage = |id: u64, name: &str| {
        let path = cluster.server_folder(id).join(name);
        let content = fs::read(&path).unwrap();
        fs::write(&path, "damaged").unwrap();
        (path, content)
    };
    let files = [(1, "server.key"), (2, "server.toml"), (3, "bootstrap.json")];
    let originals = files.map(|(id, name)| damage(id, name));
    for (id, name) in files {
        let message = cluster.wait_for_problem(id, "restart", true);
        assert!(message.contains(name), "{message}");
    }
    cluster
        .cli()
        .run(&CHECK)
        .failed(1, "not-ready", "could not start again");

    for (path, content) in originals {
        fs::write(path, content).unwrap();
    }
    for (id, _) in files {
        cluster.wait_for_problem(id, "restart", false);
    }
    cluster.cli().run_ok(&CHECK);

    fs::rename(cluster.data(1), cluster.folder().join("aside")).unwrap();
    let message = cluster.wait_for_problem(1, "restart", true);
    assert!(message.contains("move it back"), "{message}");
}

#[test]
fn r72_a_server_stops_when_its_data_is_gone() {
    let mut cluster = Cluster::start(3);
    cluster.cli().run_ok(&CHECK);
    for (id, gone) in [(1, cluster.data(1)), (2, cluster.data(2).join("log"))] {
        // The server can create a file during a deletion in place.
        let aside = gone.with_extension("aside");
        fs::rename(&gone, &aside).unwrap();
        fs::remove_dir_all(aside).unwrap();
        // The log can fail first, while it creates a segment.
        cluster
            .ended(id)
            .failed(1, "server-ended", "the server stopped because");
    }
}

#[test]
fn r72_a_server_reports_a_new_listener_whose_port_is_taken() {
    let cluster = Cluster::start(1);
    let listen_at = |address: String| {
        let table: toml::Table = format!("monitor.listen = '{address}'").parse().unwrap();
        cluster.configure(1, |config| config.extend(table));
    };
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    listen_at(taken.local_addr().unwrap().to_string());
    let message = cluster.wait_for_problem(1, "restart", true);
    assert!(message.contains("monitor.listen"), "{message}");
    // The server itself holds this port, and would yield it.
    listen_at(cluster.endpoint(1));
    cluster.wait_for_problem(1, "restart", false);
}

#[test]
fn r72_a_running_server_reads_no_pipe() {
    let mut cluster = Cluster::start(1);
    let file = cluster.server_folder(1).join("bootstrap.json");
    fs::remove_file(&file).unwrap();
    cluster.wait_for_problem(1, "restart", true);
    mkfifoat(CWD, &file, Mode::RUSR | Mode::WUSR).unwrap();
    cluster.wait_for_problem(1, "restart", false);
    fs::write(cluster.server_folder(1).join("server.key"), "damaged").unwrap();
    let message = cluster.wait_for_problem(1, "restart", true);
    assert!(message.contains("server.key"), "{message}");
    let _ = cluster.stop(1).succeeded();
}

#[test]
fn r72_another_spelling_of_the_recorded_address_is_no_problem() {
    let cluster = Cluster::start(3);
    let file = fs::read_to_string(cluster.config(1)).unwrap();
    let config: toml::Table = file.parse().unwrap();
    let recorded = config["peer"]["advertise"].as_str().unwrap();
    let (host, port) = recorded.rsplit_once(':').unwrap();
    for (address, is_problem) in [
        (format!("{host}:1"), true),
        (format!("[::ffff:{host}]:{port}"), false),
    ] {
        cluster.configure(1, |config| {
            config["peer"]["advertise"] = address.as_str().into();
        });
        cluster.wait_for_problem(1, "restart", is_problem);
    }
}
