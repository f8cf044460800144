package hint

import (
	"strings"
	"testing"
)

func TestOnlyValidNamesEnterACommand(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]string{
		"data-db-0.example":      "data-db-0.example",
		"VOLUME":                 "VOLUME",
		"":                       InvalidName,
		"--all":                  InvalidName,
		"a b":                    InvalidName,
		"a\n":                    InvalidName,
		"x$(id)":                 InvalidName,
		"pv/other":               InvalidName,
		"Upper":                  InvalidName,
		strings.Repeat("a", 254): InvalidName,
	} {
		if got := Bare(Spell("kubectl get pv %s", name)); got != "kubectl get pv "+want {
			t.Errorf("the name %q gives %q", name, got)
		}
	}
}

func TestWordPrefersDoubleQuotes(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"C:/Users/me/config":     `C:/Users/me/config`,
		"C:/Users/RUNNER~1":      `"C:/Users/RUNNER~1"`,
		"C:/Users/Zoë":           `"C:/Users/Zoë"`,
		"C:/Program Files (x86)": `"C:/Program Files (x86)"`,
		"":                       `''`,
		"a %b%":                  `'a %b%'`,
		"a !b":                   `'a !b'`,
		"a $b":                   `'a $b'`,
		"a `b`":                  "'a `b`'",
		`a \b`:                   `'a \b'`,
		`a "b"`:                  `'a "b"'`,
		"a 'b":                   `'a '\''b'`,
	} {
		if got := Word(text); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// The test is not parallel, because it resets the state of the process.
func TestCommandsAreRememberedOnlyOnRequest(t *testing.T) {
	spelled.commands = nil
	Plugin("status")
	if IsSpelled(PluginName + " status") {
		t.Error("a sidecar remembers its commands")
	}

	Remember()
	Plugin("explain -n %s %s", "shop", "data")
	if !IsSpelled(PluginName + " explain -n shop data") {
		t.Error("the plugin doesn't remember its command")
	}
}
