package main

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestSummary(t *testing.T) {
	const (
		passed = `{"Action":"pass","Package":"a","Test":"TestA"} {"Action":"pass","Package":"a"}`
		failed = `{"Action":"fail","Package":"b","Test":"TestB"} {"Action":"fail","Package":"b"}`
		slow   = "slow: run `make test-long`"
		// Two packages have a test of the same name, and their events alternate.
		skipped = `
			{"Action":"output","Package":"a","Test":"TestS","Output":"    a_test.go:1: ` + slow + `\n"}
			{"Action":"output","Package":"b","Test":"TestS","Output":"    b_test.go:1: listening\n"}
			{"Action":"output","Package":"a","Test":"TestS","Output":"    a_test.go:2: cleaning up\n"}
			{"Action":"output","Package":"b","Test":"TestS","Output":"    b_test.go:2: no IPv6\n"}
			{"Action":"output","Package":"b","Test":"TestS","Output":"--- SKIP: TestS (0.00s)\n"}
			{"Action":"skip","Package":"a","Test":"TestS"}
			{"Action":"skip","Package":"b","Test":"TestS"}
			{"Action":"output","Package":"a","Test":"TestT/x","Output":"    a_test.go:9: ` + slow + `\n"}
			{"Action":"skip","Package":"a","Test":"TestT/x"}
			{"Action":"skip","Package":"a","Test":"TestSilent"}
			{"Action":"skip","Package":"without/tests"}`
	)

	for name, tc := range map[string]struct {
		events string
		status int
		want   string
	}{
		"all pass": {
			events: passed,
			want:   "PASS: 1 passed, 0 failed, 0 skipped\n",
		},
		"a test fails": {
			events: passed + failed,
			status: 1,
			want:   "FAIL: 1 passed, 1 failed, 0 skipped\n",
		},
		"a package does not compile": {
			events: passed + `{"Action":"build-fail","ImportPath":"b"}`,
			status: 1,
			want:   "FAIL: 1 passed, 0 failed, 0 skipped, but a suite has failed; see the output above\n",
		},
		"tests are skipped": {
			events: passed + skipped,
			want: "Skipped tests:\n" +
				"     1  no IPv6\n" +
				"     1  no reason given\n" +
				"     2  " + slow + "\n" +
				"PASS: 1 passed, 0 failed, 4 skipped\n",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, err := readSummary(strings.NewReader(tc.events))
			if err != nil {
				t.Fatal(err)
			}

			var got strings.Builder
			s.write(&got, tc.status)
			if diff := cmp.Diff(tc.want, got.String()); diff != "" {
				t.Errorf("summary (-want +got):\n%s", diff)
			}
		})
	}
}

func TestTruncatedResultsAreAnError(t *testing.T) {
	if _, err := readSummary(strings.NewReader(`{"Action":"fa`)); err == nil {
		t.Error("want an error")
	}
}
