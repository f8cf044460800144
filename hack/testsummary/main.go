// Command testsummary prints the last lines of `make test`: why tests were skipped, the verdict and
// the totals. It reads the output of `go test -json` from standard input.
package main

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
)

func main() {
	status := flag.Int("status", 0, "the exit status of the suites, which can fail without a failed test")
	flag.Parse()

	s, err := readSummary(os.Stdin)
	if err != nil {
		fmt.Fprintln(os.Stderr, "FAIL: the results of the tests cannot be read:", err)
		os.Exit(1)
	}
	s.write(os.Stdout, *status)
}

// summary counts tests and their subtests.
type summary struct {
	passed, failed, skipped int
	skippedByReason         map[string]int
}

// logLine matches the first line of a message that a test has logged.
var logLine = regexp.MustCompile(`^\s+\S+\.go:\d+: (.*)`)

func readSummary(r io.Reader) (summary, error) {
	s := summary{skippedByReason: map[string]int{}}
	messages := map[string][]string{}
	for decoder := json.NewDecoder(r); decoder.More(); {
		var event struct{ Action, Package, Test, Output string }
		if err := decoder.Decode(&event); err != nil {
			return summary{}, err
		}
		if event.Test == "" {
			continue
		}

		test := event.Package + "." + event.Test
		switch event.Action {
		case "output":
			if match := logLine.FindStringSubmatch(event.Output); match != nil {
				messages[test] = append(messages[test], match[1])
			}
		case "pass":
			s.passed++
		case "fail":
			s.failed++
		case "skip":
			s.skipped++
			s.skippedByReason[skipReason(messages[test])]++
		}
	}
	return s, nil
}

// skipReason picks the reason from the messages of a skipped test. Go doesn't mark it, and a cleanup
// can log after it, so a message that says what to run is preferred to the last one.
func skipReason(messages []string) string {
	last := ""
	for _, message := range slices.Backward(messages) {
		if strings.Contains(message, "run `") {
			return message
		}
		last = cmp.Or(last, message)
	}
	return cmp.Or(last, "no reason given")
}

func (s summary) write(w io.Writer, status int) {
	if s.skipped > 0 {
		fmt.Fprintln(w, "Skipped tests:")
	}
	for _, reason := range slices.Sorted(maps.Keys(s.skippedByReason)) {
		fmt.Fprintf(w, "%6d  %s\n", s.skippedByReason[reason], reason)
	}

	totals := fmt.Sprintf("%d passed, %d failed, %d skipped", s.passed, s.failed, s.skipped)
	switch {
	case s.failed > 0:
		fmt.Fprintf(w, "FAIL: %s\n", totals)
	case status != 0:
		fmt.Fprintf(w, "FAIL: %s, but a suite has failed; see the output above\n", totals)
	default:
		fmt.Fprintf(w, "PASS: %s\n", totals)
	}
}
