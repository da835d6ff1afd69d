use super::*;

fn users(text: &str) -> Result<Vec<(String, String)>, JaasError> {
    Users::from_jaas(text, "Server").map(|users| users.0.into_iter().collect())
}

fn ann(password: &str) -> Users {
    Users([("ann".to_owned(), password.to_owned())].into())
}

#[test]
fn a_jaas_file_is_read_as_java_reads_it() {
    let text = concat!(
        "\u{feff}/* Users,\r\n * user_old=\"x\" */\r\n",
        "QuorumServer { com.sun.security.auth.module.Krb5LoginModule required\r\n",
        "  keyTab=\"${home}/zk.keytab\" storeKey=true user_peer=\"x\"; };\r\n",
        "# A comment of a template.\r\n",
        "Server{ // user_gone=\"x\"\r\n",
        "  org.apache.zookeeper.server.auth.DigestLoginModule REQUIRED username=\"own\"\r\n",
        "  user_kafka=\"first\" user_kafka = \"a//b;/*}#\"\r\n",
        "  user_h-base.1=plain \"user_a b\"=\"\\\"\\\\\\t\\101\\q$é\";\r\n",
        "  org.apache.kafka.common.security.plain.PlainLoginModule optional user_empty=\"\";\r\n",
        "};",
    );
    let expected = [
        ("a b", "\"\\\tAq$é"),
        ("empty", ""),
        ("h-base.1", "plain"),
        ("kafka", "a//b;/*}#"),
    ];
    let expected = expected.map(|(name, password)| (name.to_owned(), password.to_owned()));
    assert_eq!(users(text), Ok(expected.into()));
}

#[test]
fn errors_name_the_line_and_never_a_password() {
    for (options, expected) in [
        ("user_a=\"secret\"\n};", "line 3: expected an option"),
        ("user_a=\"secret;\n};", "line 2: expected a closing"),
        (
            "user_a=\"x\";\nuser_b=\"secret\"; };",
            "line 3: expected `req",
        ),
        ("user_a='secret'; };", "line 2: expected a value"),
        ("user_a=very secret; };", "line 2: expected `=`"),
        ("user_a=secret#1\n; };", "line 2: expected an option"),
        ("user_a=\"secret\"; }", "line 2: expected `;`"),
        ("/* user_a=\"secret\";\n};", "line 2: expected `*/`"),
        ("user_a=\"${secret}\"; };", "line 2: the password refers"),
        ("user_a=\"secret\u{fffd}\"; };", "line 2: the user or"),
        (
            "password=\"secret\"; };",
            "the section `Server` has no users",
        ),
        ("; };\nServer { };", "line 3: the section `Server` appears"),
        (";\na.Krb5LoginModule required; };", "line 3: Kerberos"),
    ] {
        let error = users(&format!("Server {{ Module required\n{options}")).expect_err(options);
        let error = error.to_string();
        assert!(error.starts_with(expected), "{options}: {error}");
        assert!(!error.contains("secret"), "{error}");
    }
    let error = users("Client { };").expect_err("no section").to_string();
    assert!(error.contains(r#"only ["Client"]"#), "{error}");
    assert_eq!(format!("{:?}", ann("secret")), r#"{"ann"}"#);
}

#[test]
fn proofs_are_those_of_the_example_in_the_rfc() {
    let secret = hash(&[b"chris", b"elwood.innosoft.com", b"secret"]);
    let proof = Proof {
        nonce: b"OA6MG9tEQGm2hh",
        client_nonce: b"OA6MHXh6VqTrRk",
        uri: b"imap/elwood.innosoft.com",
        acts_as: None,
    };
    let of_client = proof.response(&secret, "AUTHENTICATE");
    assert_eq!(of_client, "d388dad90d4bbd760a152321f2143af7");
    assert_eq!(
        proof.response(&secret, ""),
        "ea40f60335c427b5527b84dbabcdfffd"
    );
}

/// Returns a response to the nonce of zeros.
fn response(password: &[u8], acts_as: &str) -> String {
    let nonce = "A".repeat(22);
    let proof = Proof {
        nonce: nonce.as_bytes(),
        client_nonce: b"a\",b",
        uri: URI.as_bytes(),
        acts_as: Some(acts_as.as_bytes()),
    };
    let proof = proof.response(&hash(&[b"ann", REALM.as_bytes(), password]), "AUTHENTICATE");
    format!(
        r#"charset=utf-8, Username = "ann",realm="{REALM}",nonce="{nonce}",nc=00000001,
        cnonce="a\",b",digest-uri="{URI}",response={proof},qop=auth,authzid="{acts_as}""#
    )
}

fn attempt(users: &Users, nonce: u8, response: &str) -> Result<Option<String>, Failure> {
    let mut exchange = Exchange::default();
    let mut step = |token: &str| exchange.step(Some(users), token.as_bytes(), || [nonce; 16]);
    assert_eq!(step("").map(|step| step.user), Ok(None));
    let user = step(response).map(|step| step.user);
    assert_eq!(step(response), Err(Failure::Repeated));
    user
}

#[test]
fn a_password_is_accepted_in_both_encodings_and_only_for_its_own_user() {
    for password in ["é".as_bytes(), b"\xe9"] {
        let user = attempt(&ann("é"), 0, &response(password, "super"));
        assert_eq!(user, Ok(Some("ann".to_owned())));
    }
}

#[test]
fn a_response_is_good_only_for_its_challenge() {
    let (users, right) = (ann("secret"), response(b"secret", "ann"));
    assert_eq!(attempt(&users, 1, &right), Err(Failure::Invalid("nonce")));
    let wrong = Failure::WrongPassword("ann".to_owned());
    assert_eq!(attempt(&users, 0, &response(b"", "ann")), Err(wrong));
    for (from, to, failure) in [
        ("= \"ann", "= \"bob", Failure::UnknownUser),
        ("qop=auth", "qop=auth-conf", Failure::Invalid("qop")),
        ("nc=00000001", "nc=00000002", Failure::Invalid("nc")),
        ("zookeeper/", "imap/", Failure::Invalid("digest-uri")),
        ("response=", "other=", Failure::Invalid("response")),
        ("qop=auth", "qop=auth,qop=auth", Failure::Invalid("syntax")),
    ] {
        assert_eq!(attempt(&users, 0, &right.replace(from, to)), Err(failure));
    }
    for length in 0..right.len() {
        assert!(attempt(&users, 0, &right[..length]).is_err(), "{length}");
    }
    let padded = |length| format!("{right:length$}");
    assert!(attempt(&users, 0, &padded(RESPONSE_BYTES_MAX)).is_ok());
    assert!(attempt(&users, 0, &padded(RESPONSE_BYTES_MAX + 1)).is_err());
}
