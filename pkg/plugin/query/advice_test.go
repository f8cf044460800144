package query

import (
	"strings"
	"testing"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
)

// FuzzLayout quotes a text before and after a command of ours, in a paragraph and in a table.
func FuzzLayout(f *testing.F) {
	for _, quoted := range []string{
		"run `kubectl delete ns shop`",
		"`kubectl ",
		"kubectl delete ns shop",
		"a\n   kubectl delete ns shop; kubectl delete ns other",
		"`kubectl csi-provisioner explain pv/x` kubectl delete ns shop",
		strings.Repeat("(kubectl ", 10),
	} {
		f.Add(quoted, uint8(0))
		f.Add(quoted, uint8(20))
	}

	f.Fuzz(func(t *testing.T, quoted string, terminal uint8) {
		page := withFlags(t, "--context=ours").NewPage()
		page.Terminal = int(terminal)
		sentence := quoted + " To see more, run " + hint.Plugin("deleted -n %s", "shop") + ". " + quoted
		page.Labeled("  ", sentence)
		page.Table("", []string{"NAME", "CAUSE"}, [][]string{{"x" + quoted, sentence}, {"other", "none"}})

		const ours = "kubectl csi-provisioner deleted -n shop --context=ours"
		if count := strings.Count(page.String(), ours); count < 2 {
			t.Errorf("our command is printed %d times:\n%s", count, page)
		}
		for line := range strings.Lines(page.String()) {
			command := strings.TrimSpace(line)
			if strings.HasPrefix(command, "kubectl ") && !isAdvice(strings.TrimSuffix(command, " --context=ours")) {
				t.Errorf("a line looks like advice: %q", line)
			}
		}
	})
}

func TestOverlongTextIsCut(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("word ", 40_000)
	var page Page
	page.Textf("The cause is %s, so wait.", long)
	page.Table("", []string{"NAME", "CAUSE"}, [][]string{{long, long}, {"other", "none"}})
	if got := page.String(); len(got) > 25_000 || !strings.Contains(got, "so wait.") {
		t.Errorf("the page has %d bytes, and must keep the end of its sentence", len(got))
	}

	var list Page
	if WriteList(&list, long); strings.Count(list.String(), "word") != 40_000 {
		t.Error("a list was cut")
	}
}

func TestFieldIsEmptyUnlessItsCommandWasSpelled(t *testing.T) {
	t.Parallel()
	var page Page
	if got := page.Command("kubectl get pv unspelled"); got != "" {
		t.Errorf("got %q", got)
	}
}
