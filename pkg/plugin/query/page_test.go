package query

import (
	"encoding/json"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
)

// The plugin does this before it runs a command, and these tests print answers without one.
func init() { RememberCommands() }

const patch = `kubectl patch pv pvc-65ceac87 --type=merge -p '{"spec":{"claimRef":{"uid":null}}}'`

// quoting is an answer that has a text of somebody else in each place of a page.
type quoting struct{ Text string }

func (q quoting) WriteTable(p *Page, _ bool) {
	p.Linef("line %s", q.Text)
	p.Textf("text %s", q.Text)
	p.Table("", []string{"A", "B"}, [][]string{{q.Text, q.Text}})
}

func TestOthersTextStaysText(t *testing.T) {
	t.Parallel()
	answer := quoting{"a\x1b[2J\u009b\x7f\u202e\r\nforged\tü"}
	for _, form := range []string{OutputTable, OutputJSON, OutputYAML} {
		var out strings.Builder
		if err := (&Base{Output: form}).Print(&out, answer); err != nil {
			t.Fatal(err)
		}
		if strings.ContainsAny(out.String(), "\x1b\u009b\x7f\r\t") || strings.Contains(out.String(), "\nforged") {
			t.Errorf("%s has control characters: %q", form, &out)
		}
		var back quoting
		switch form {
		case OutputTable:
			if want := `line a\x1b[2J\u009b\x7f\u202e\r\nforged\tü`; !strings.Contains(out.String(), want) {
				t.Errorf("want %s in:\n%s", want, &out)
			}
		case OutputJSON:
			if err := json.Unmarshal([]byte(out.String()), &back); err != nil || back != answer {
				t.Errorf("JSON gives %q, %v, want the same text", back, err)
			}
		case OutputYAML:
			if err := yaml.Unmarshal([]byte(out.String()), &back); err != nil || back != answer {
				t.Errorf("YAML gives %q, %v, want the same text", back, err)
			}
		}
	}
}

func TestTableFitsTheTerminal(t *testing.T) {
	t.Parallel()
	for terminal, want := range map[int]string{
		0:  "NAME         CAUSE\nclaim-name   the storage system has no room for a volume\n",
		45: "NAME         CAUSE\nclaim-name   the storage system has no room\n             for a volume\n",
		40: "NAME    claim-name\nCAUSE   the storage system has no room\n        for a volume\n",
	} {
		p := Page{Terminal: terminal}
		p.Table("", []string{"NAME", "CAUSE"}, [][]string{{"claim-name", "the storage system has no room for a volume"}})
		if p.String() != want {
			t.Errorf("in %d columns:\n%swant:\n%s", terminal, &p, want)
		}
	}
}

func TestMarkedCommandCanBePasted(t *testing.T) {
	t.Parallel()
	p := Page{Terminal: 40, Program: "/csi-provisioner"}
	p.Labeled("Why: ", "`zfs create` failed. Run "+hint.Command(hint.Spell(patch))+", and then "+hint.Plugin("status")+".")
	if want := "Why: `zfs create` failed. Run\n       " + patch + "\n     and then\n       /csi-provisioner status\n"; p.String() != want {
		t.Errorf("got:\n%swant:\n%s", &p, want)
	}
}

func TestCommandIsWholeOrAbsent(t *testing.T) {
	t.Parallel()
	for _, command := range []string{patch, "kubectl logs -n ns pod -c driver"} {
		for _, after := range []string{"", "; that keeps the data"} {
			message := "the claim asks for the volume by name, so run " + command + after
			for width := 20; width < len(message)+2; width++ {
				p := Page{Terminal: width}
				if p.Textf("%s", message); !strings.Contains(p.String(), command) {
					t.Errorf("want the command in one line of:\n%s", &p)
				}
				got := Shorten(message, width)
				if isAbsent := strings.HasPrefix(message, strings.Split(got, "...")[0]) && !strings.ContainsAny(got, `"'()-`); got != message && !isAbsent {
					t.Errorf("in %d bytes: %q, want all or nothing of the command", width, got)
				}
			}
		}
	}
	if got, want := Shorten("failed to provision a volume of the class: no space left", 40), "failed to provision ... no space left"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestShortenKeepsTheCause(t *testing.T) {
	t.Parallel()
	for _, message := range []string{
		"error generating accessibility requirements: the cause",
		"error getting handle for DataSource Type VolumeSnapshot by Name nightly: the cause",
		"the cause. Deleting the PVC erases the data, so run " + hint.Command(hint.Spell(patch)),
	} {
		if got := Shorten(message, 40); got != "the cause" {
			t.Errorf("got %q for %q", got, message)
		}
	}
}
