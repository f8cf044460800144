package manual

import (
	"regexp"
	"strings"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/deploy"
)

// Step is a command of a page, and the output that the page prints below it.
type Step struct{ Command, Output string }

// Blocks returns the text of a page's code blocks in one language.
func Blocks(t *testing.T, page, language string) []string {
	t.Helper()
	var blocks []string
	text := string(deploy.ReadFile(t, "..", "docs", page))
	for _, match := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(text, -1) {
		blocks = append(blocks, match[1])
	}
	if len(blocks) == 0 {
		t.Fatalf("%s has no %s block", page, language)
	}
	return blocks
}

// Session returns the steps in the console blocks of a page. A command is a line that begins with "$ ".
func Session(t *testing.T, page string) []Step {
	t.Helper()
	var steps []Step
	for _, block := range Blocks(t, page, "console") {
		for _, text := range strings.Split("\n"+block, "\n$ ")[1:] {
			command, output, _ := strings.Cut(text, "\n")
			steps = append(steps, Step{Command: command, Output: output})
		}
	}
	return steps
}

const uidPattern = `[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}`

var (
	uid = regexp.MustCompile(uidPattern)
	// timeOrAge matches a timestamp, or an age as the commands print it: "(3s)" or "3s ago".
	timeOrAge = regexp.MustCompile(`\d{4}-\d\d-\d\dT[\d:]+Z|\((?:\d+[ms])+\)|\b(?:\d+[ms])+ ago\b`)
)

// Outputs compares what the commands of one session print with what the page shows.
type Outputs struct {
	uids map[string]string // UID on the page → UID in this session
}

// Match reports whether got is the output of the step. White space, times and ages may differ, and "…" stands for any text.
// A UID on the page stands for any UID, but for the same one throughout the session.
func (o *Outputs) Match(step Step, got string) bool {
	plain := func(text string) string {
		return timeOrAge.ReplaceAllString(strings.Join(strings.Fields(text), " "), "TIME")
	}
	want := plain(step.Output)
	var unseen []string
	pattern := uid.ReplaceAllStringFunc(regexp.QuoteMeta(want), func(printed string) string {
		if actual, seen := o.uids[printed]; seen {
			return actual
		}
		unseen = append(unseen, printed)
		return "(" + uidPattern + ")"
	})
	match := regexp.MustCompile("^" + strings.NewReplacer(" … ", " .*", " …", ".*", "… ", ".*", "…", ".*").Replace(pattern) + "$").FindStringSubmatch(plain(got))
	if match == nil {
		return false
	}
	if o.uids == nil {
		o.uids = map[string]string{}
	}
	for i, printed := range unseen {
		o.uids[printed] = match[i+1]
	}
	return true
}
