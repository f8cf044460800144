package app

import (
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

func TestNoLineOfAHelpEndsInASpace(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"run", "status", "explain", "check", "operations", "audit", "version"} {
		var stdout strings.Builder
		p := program{args: []string{"csi-provisioner", command, "--help"}, stdout: &stdout, getenv: func(string) string { return "" }}
		if code := p.main(); code != exitOK || !strings.Contains(stdout.String(), "--help") {
			t.Fatalf("%s: exit %d, stdout %q", command, code, stdout.String())
		}
		if line := regexp.MustCompile(`(?m)^.*[ \t]$`).FindString(stdout.String()); line != "" {
			t.Errorf("%s: the line %q ends in a space", command, line)
		}
	}
}

// The help sorts the flags, so an entry cannot refer to the one that the source has before it.
func TestEachEntryOfTheHelpStandsAlone(t *testing.T) {
	t.Parallel()
	refersBack := regexp.MustCompile(`(?i)\b(these|those|such an?|(of|for|to) (that|the objects)|the same)\b`)
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	options.New(options.Environment{}).AddFlags(flags)
	flags.VisitAll(func(f *pflag.Flag) {
		subject := f.Usage[:strings.IndexAny(f.Usage+".", ".:;,")]
		if words := refersBack.FindString(subject); words != "" {
			t.Errorf("--%s begins with %q, in which %q refers to nothing", f.Name, subject, words)
		}
	})
}
