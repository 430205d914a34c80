use super::*;

const PLACES: &str = "region,country,city,lat,lon\na,CN,A,1,2\nb,DE,B,3,4\n";

fn region(name: &str) -> Region {
    Region::new(name).expect("a name")
}

fn refused(rtt: &str) -> String {
    Matrix::parse(PLACES, rtt).expect_err("refused").to_string()
}

#[test]
fn the_bundled_matrix_is_whole() {
    let matrix = Matrix::bundled();
    assert_eq!(matrix.places().len(), 15);
    let rtt = matrix.rtt(&region("cn-beijing"), &region("sg"));
    assert_eq!(rtt, Some(Duration::from_millis(238)));
    assert_eq!(matrix.places()["hk"].city, "Hong Kong");
    for from in matrix.places().keys() {
        for to in matrix.places().keys() {
            let rtt = matrix.rtt(from, to).expect("every pair");
            assert_eq!(rtt.is_zero(), from == to, "{from} – {to}");
        }
    }
}

#[test]
fn directions_add_up_to_the_round_trip() {
    let matrix = Matrix::bundled();
    let half = matrix.one_way(&region("hk"), &region("sg"), Split::Half);
    assert_eq!(half, Some(Duration::from_micros(16_500)));
    let split = Split::Drawn { seed: 3 };
    let mut shares = Vec::new();
    for from in matrix.places().keys() {
        for to in matrix.places().keys().filter(|to| *to != from) {
            let rtt = matrix.rtt(from, to).expect("a pair");
            let one_way = |from, to| matrix.one_way(from, to, split).expect("a pair");
            assert_eq!(one_way(from, to) + one_way(to, from), rtt, "{from} – {to}");
            shares.push(one_way(from, to).as_secs_f64() / rtt.as_secs_f64());
        }
    }
    assert!(shares.iter().all(|share| (0.299..=0.701).contains(share)));
    // Spread over the range, and different under another seed.
    let near = |edge: f64| shares.iter().any(|share| (share - edge).abs() < 0.02);
    assert!(near(0.3) && near(0.4) && near(0.5) && near(0.6) && near(0.7));
    let other = Split::Drawn { seed: 4 };
    assert_ne!(
        matrix.one_way(&region("hk"), &region("sg"), other),
        matrix.one_way(&region("hk"), &region("sg"), split)
    );
}

#[test]
fn a_matrix_may_hold_fewer_regions() {
    let matrix = Matrix::parse(PLACES, "region,b\nb,0\n").expect("a matrix");
    assert_eq!(matrix.places().len(), 1);
    assert_eq!(matrix.rtt(&region("a"), &region("b")), None);
}

#[test]
fn refusals_name_what_is_wrong() {
    assert_eq!(
        refused("region,a,b\na,0,\nb,10,0\n"),
        "rtt: the pair a – b is missing"
    );
    assert_eq!(
        refused("region,a,b\na,0,10\n"),
        "rtt: the pair a – b is missing"
    );
    assert_eq!(
        refused("region,a,b\na,0,-10\nb,-10,0\n"),
        r#"rtt, line 2: a – b "-10" is negative"#
    );
    assert_eq!(
        refused("region,a,x\na,0,10\nx,10,0\n"),
        "rtt, line 1: unknown region \"x\"; known regions: a, b"
    );
    assert_eq!(
        refused("region,a,b\na,0,10\nb,11,0\n"),
        "rtt: a – b is 10 ms in one direction and 11 ms in the other"
    );
    assert_eq!(
        refused("region,a,b\na,0,33,5\nb,33,5,0\n"),
        "rtt, line 2: 4 fields, expected 3 (in comma-separated files write 12.5, not 12,5)"
    );
    assert!(refused("region,a,b\na,0,NaN\nb,NaN,0\n").contains("longer than"));
    assert!(refused("region,a,a\na,0,0\n").contains("twice"));
    assert_eq!(
        refused("from,to,ms\na,b,10\n"),
        r#"rtt: missing header; add a first line that starts with "region," above "from,to,ms""#
    );
    let places = PLACES.replace("CN", "China");
    let error = Matrix::parse(&places, "region,a\na,0\n").expect_err("refused");
    assert!(error.to_string().contains(r#"line 2: country "China""#));
}

#[test]
fn a_table_is_the_same_however_a_spreadsheet_saved_it() {
    let clean = "region,a,b\na,0,12.5\nb,12.5,0\n";
    let wanted = Matrix::parse(PLACES, clean).expect("a matrix");
    let trip = wanted.rtt(&region("a"), &region("b"));
    assert_eq!(trip, Some(Duration::from_micros(12_500)));
    for form in [
        "region,a,b\r\na,0,12.5\r\nb,12.5,0",
        "region;a;b\na;0;12,5\nb;12,5;0\n",
        "region\ta\tb\na\t0\t12,5\nb\t12,5\t0\n",
        "region;a;b\na;0;12.5\nb;12.5;0\n",
        "\"region\",\"a\",\"b\"\n\"a\",\"0\",\"12.5\"\n\"b\",\"12,5\",\"0\"\n",
        "Round trips, July\n\nregion,a,b\na,0,12.5\nb,12.5,0\n",
        "sep=;\nregion;a;b\na;0;12,5\nb;12,5;0\n",
        "# it's \"July\nregion,a,b\n\n,,\n # so,\"so\na,0,12.5\nb,12.5,0\n\n",
        ",region,,a,b,\n,,,,,\n,a,,0,12.5,\n,b,,12.5,0,\n",
        ",a,b\na,,12.5\nb,12.5,-\n",
        "a,Region,b\n0,a,12.5\n12.5,b,0\n",
        "Region, A ,B\nA,0,12.5 ms\nB,12.5ms,0 ms\n",
        "region,a\u{a0},b\na,0,\u{a0}12.5\nb,12.5\u{202f}ms,0\n",
        "region，a，b\na，0，１２.５\nb，１２．５，０\n",
    ] {
        assert_eq!(Matrix::parse(PLACES, form), Ok(wanted.clone()), "{form:?}");
    }
}

#[test]
fn what_may_mean_two_numbers_is_refused_naming_the_line() {
    assert_eq!(
        refused("region;a;b\n\n# July\na;0;1.234\nb;1.234;0\n"),
        r#"rtt, line 4: a – b "1.234" may mean 1234 or 1.234 ms; write 1234 or 1.23"#
    );
    assert!(refused("region,a,b\na,0,\"1,234\"\nb,\"1,234\",0\n").contains("may mean 1234"));
    // 33,125 ms would be too long, and between commas a point is a decimal one.
    for (text, micros) in [
        ("region;a;b\na;0;33.125\nb;33,125;0\n", 33_125),
        ("region,a,b\na,0,1.234\nb,1.234,0\n", 1_234),
    ] {
        let matrix = Matrix::parse(PLACES, text).expect("a matrix");
        let trip = matrix.rtt(&region("a"), &region("b"));
        assert_eq!(trip, Some(Duration::from_micros(micros)), "{text:?}");
    }
    assert!(
        refused("region,a,b\na,0,0.01 s\nb,0.01 s,0\n").contains("line 2: a – b \"0.01 s\" is not")
    );
}
