use super::*;
use pinfold_config::JoinCredential;

const SHIPPED: &str = include_str!("../../../packaging/image/boot/pinfold.txt");
const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEB";

pub fn a_token() -> String {
    let peer =
        format!("/ip4/127.0.0.1/tcp/9096/p2p/{}", libp2p::PeerId::random()).parse().expect("an address");
    let credential = JoinCredential::Invitation { id: 7, key: [9; 32] };
    InviteToken {
        credential,
        cluster_id: 1,
        cluster_name: "attic".into(),
        peers: vec![peer],
        opens_page: false,
    }
    .to_token()
    .expect("a token")
}

fn read(files: &[(&str, &[u8])]) -> CardSettings {
    let dir = tempfile::tempdir().expect("a folder");
    for (name, bytes) in files {
        std::fs::write(dir.path().join(name), bytes).expect("written");
    }
    CardSettings::read(dir.path())
}

pub fn of(text: &str) -> CardSettings {
    read(&[(FILE, text.as_bytes())])
}

#[test]
fn the_shipped_file_sets_nothing_and_has_an_example_of_every_setting() {
    assert_eq!(of(SHIPPED), CardSettings::default());
    assert_eq!(read(&[]), CardSettings::default());
    for key in KEYS {
        let example = SHIPPED.lines().find(|line| line.starts_with(&format!("#{key} = "))).expect(key);
        let is_placeholder = example.ends_with("...");
        assert_eq!(CardSettings::default().set(&example[1..]).is_err(), is_placeholder, "{example}");
    }
}

#[test]
fn every_way_of_saving_it_gives_the_same_settings() {
    let token = a_token();
    let text = format!(
        "# mine\nName = Attic\nWi-Fi: “Café # 2”\nwifi_password = a=b:c #d\"e\ncountry = uk\naddress = 10.0.0.7/16\n\
         router = 10.0.1.1\ndns = 10.0.0.2, 10.0.0.3\nssh key = {KEY} ann@laptop\ntoken = echo {token} | sudo pinfold join\n"
    );
    let ip = |text: &str| text.parse::<Ipv4Addr>().expect("an address");
    let wanted = CardSettings {
        name: Some("attic".into()),
        wifi: Some("Café # 2".into()),
        wifi_password: Some("a=b:c #d\"e".into()),
        country: Some("GB".into()),
        address: Some((ip("10.0.0.7"), 16)),
        router: Some(ip("10.0.1.1")),
        dns: vec![ip("10.0.0.2"), ip("10.0.0.3")],
        ssh_keys: vec![KEY.into()],
        token: Some(token),
        problems: Vec::new(),
        wifi_hints: vec![
            "pinfold.txt, line 4: the # and what follows it count as part of wifi-password: if that is a comment, move it to a \
             line of its own"
                .into(),
        ],
    };
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = |unit: fn(u16) -> [u8; 2]| windows.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
    let saved =
        [text.replace('\n', "\r").into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), windows.into()];
    for bytes in &saved {
        assert_eq!(read(&[(FILE, bytes)]), wanted);
    }
    let misnamed = read(&[(FILE, SHIPPED.as_bytes()), (MISNAMED, text.as_bytes())]);
    assert!(misnamed.problems[0].contains("one .txt too many"));
    let wifi_hints = misnamed.wifi_hints.iter().map(|hint| hint.replace(MISNAMED, FILE)).collect();
    assert_eq!(CardSettings { problems: Vec::new(), wifi_hints, ..misnamed }, wanted);
}

#[test]
fn a_mark_left_before_an_edited_value_is_told() {
    let edited =
        SHIPPED.replace("My Network", "secret").replace("my password", "secret123").replace("GB", "DE");
    let CardSettings { wifi, problems, .. } = of(&edited);
    assert_eq!((wifi, problems.len()), (None, 3), "{problems:?}");
    for (problem, told) in problems.iter().zip(["9: wifi", "10: wifi-password", "11: country"]) {
        let told = format!("line {told} has a # in front, so it is not used");
        assert!(problem.contains(&told) && !problem.contains("secret"), "{problem}");
    }

    let open = of(&edited.replace("#wifi =", "wifi =").replace("#country", "country"));
    let [problem] = &open.problems[..] else { panic!("{:?}", open.problems) };
    assert!(problem.contains("wifi-password has a # in front, so the network is taken to have no password"));
    assert!(of("; Name = cellar").problems[0].contains("name has a ; in front"));
}

#[test]
fn other_comments_are_no_mistakes() {
    for text in
        ["#name = cellar\nname = shed", "## name = cellar", "# name: a = b", "#name =", "# a = b", "#"]
    {
        assert_eq!(of(text).problems, [""; 0], "{text}");
    }
}

#[test]
fn a_comment_after_a_value_stays_part_of_it_and_is_told() {
    for password in ["secret123 # mine", "\"secret123\"\t#mine"] {
        let settings = of(&format!("wifi = home\nwifi-password = {password}\ncountry = DE"));
        assert_eq!((settings.wifi_password.as_deref(), settings.problems.len()), (Some(password), 0));
        let [hint] = &settings.wifi_hints[..] else { panic!("{:?}", settings.wifi_hints) };
        assert!(hint.contains("line 2: the # and what follows") && !hint.contains("secret"), "{hint}");
    }
    assert_eq!(of("wifi = \"home # 2\"\nwifi-password = secret#123").wifi_hints, [""; 0]);
    assert!(of("country = DE # Germany").problems[0].contains("move a comment to a line of its own"));
}

#[test]
fn a_mistake_costs_one_line_and_is_told_without_its_value() {
    let token = a_token();
    for (line, told) in [
        ("secret", "line 2: this is not a setting"),
        ("secret = x", "use one of name, wifi,"),
        ("wifi-pasword = secret123", "did you mean wifi-password?"),
        ("wifi-password = secret", "8 to 63"),
        ("wifi-password = secret123", "no network"),
        ("wifi = secret", "without a country"),
        ("wifi = secret-secret-secret-secret-secret", "at most 32"),
        ("name = secret/1", "a name has"),
        ("country = secret", "two letters"),
        ("address = secret", "not an address"),
        ("address = 127.0.0.1", "not an address"),
        ("address = 10.0.0.255", "reserved"),
        ("address = 10.0.0.2/33", "after the slash"),
        ("router = 10.0.0.1", "only used with a fixed address"),
        ("address = 10.0.0.2\nrouter = 10.0.1.1", "same network"),
        ("ssh-key = -----BEGIN secret", "public SSH key"),
        (&format!("ssh-key = {}", &KEY[..KEY.len() - 4]), "public SSH key"),
        (&format!("ssh-key = command=\"secret\" {KEY}"), "public SSH key"),
        ("token = secret", "token"),
        (&format!("token = {}", &token[..40]), "incomplete"),
        (&format!("token = echo {token} | sudo pinfold join --witness"), "cannot be a witness"),
    ] {
        let settings = of(&format!("dns = 10.0.0.9\n{line}\n"));
        let [problem] = &settings.problems[..] else { panic!("{line}: {:?}", settings.problems) };
        assert!(problem.contains(told) && !problem.contains("secret"), "{line}: {problem}");
        assert!(settings.dns.len() == 1 && settings.ssh_keys.is_empty(), "{line}");
    }
}

#[test]
fn a_router_in_another_network_is_not_used() {
    assert_eq!(of("address = 10.0.0.2\nrouter = 10.0.1.1").router, None);
}

#[test]
fn what_is_not_plain_text_is_refused_with_the_fix() {
    let large = vec![b'#'; 65 << 10];
    for (name, bytes, told) in [
        (FILE, &b"{\\rtf1\\ansi name = attic}"[..], "Make Plain Text"),
        ("pinfold.txt.rtf", b"{\\rtf1}", "plain text"),
        (FILE, b"wifi = Caf\xe9\n", "save the file as UTF-8"),
        (FILE, &large, "larger than"),
    ] {
        let CardSettings { problems, wifi, name, .. } = read(&[(name, bytes)]);
        assert!(problems.len() == 1 && problems[0].contains(told), "{problems:?}");
        assert_eq!((wifi, name), (None, None));
    }
    assert_eq!(of(&"x\n".repeat(1_000)).problems.len(), MAX_PROBLEMS);
}
