package app

import (
	"cmp"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	"github.com/csi-sidecars/external-provisioner/test/util/golden"
)

// line reads a command line as the program does, and runs nothing. words are those beside flags and command.
func line(env options.Environment, args ...string) (command string, words []string, o *options.Options, err error) {
	p := program{args: []string{"csi-provisioner"}, stdout: io.Discard, stderr: io.Discard}
	o = options.New(env)
	root := p.newRootCommand(o, new(int))
	for _, command := range append(root.Commands(), root) {
		command.Run = func(_ *cobra.Command, rest []string) { words = rest }
	}
	root.SetArgs(o.Trim(root, args))
	found, err := root.ExecuteC()
	return found.Name(), words, o, err
}

func TestCommandOfALine(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		args []string
		want string   // the command; "" is the program without one
		err  []string // parts of the error; none: there is no error
	}{
		"nothing":                        {},
		"flags alone":                    {args: []string{"--csi-address=/x", "-v", "5", "--timeout", "3s"}},
		"the default, written":           {args: []string{"run", "--csi-address=/x"}, want: "run"},
		"a command after the flags":      {args: []string{"--csi-address=/x", "--leader-election", "explain", "c"}, want: "explain"},
		"a command between the flags":    {args: []string{"-v5", "explain", "--leader-election", "c"}, want: "explain"},
		"a command after its own flags":  {args: []string{"-n", "ns", "-o", "json", "explain", "c"}, want: "explain"},
		"a command after a stray bool":   {args: []string{"--leader-election", "true", "explain", "c"}, want: "explain"},
		"a command after --":             {args: []string{"--leader-election", "--", "explain"}, err: []string{`"explain"`}},
		"a command before help":          {args: []string{"explain", "--help"}, want: "explain"},
		"a command before a wrong flag":  {args: []string{"explain", "--nosuch"}, want: "explain", err: []string{"--nosuch"}},
		"a flag's value that looks like": {args: []string{"--volume-name-prefix", "explain"}},
		"empty words of templates":       {args: []string{"", "--leader-election", " ", ""}},
		"a wrong flag":                   {args: []string{"--nosuch", "explain"}, err: []string{"--nosuch"}},
		"the version":                    {args: []string{"version"}, want: "version"},
		"help":                           {args: []string{"help"}, want: "help"},
		"a typing error":                 {args: []string{"--leader-election", "exlpain", "c"}, err: []string{`"exlpain"`, "did you mean explain?"}},
		"a command in capitals":          {args: []string{"Explain"}, err: []string{`"Explain"`, "did you mean explain?"}},
		"a word that is no command":      {args: []string{"--timeout=3s", "somewhere"}, err: []string{`"somewhere"`, "remove it", "--help lists the commands"}},
		"true after no boolean flag":     {args: []string{"--timeout", "3s", "true"}, err: []string{`"true"`, "remove it"}},
		"an argument with a blank":       {args: []string{"--leader-election ", "c"}, err: []string{"unknown flag"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got, _, _, err := line(options.Environment{}, tc.args...)
			if want := cmp.Or(tc.want, "csi-provisioner"); got != want || (err != nil) != (len(tc.err) > 0) {
				t.Errorf("got %q, %v, want %q", got, err, want)
			}
			for _, part := range tc.err {
				if err != nil && !strings.Contains(err.Error(), part) {
					t.Errorf("error %q does not mention %q", err, part)
				}
			}
		})
	}
}

func TestWordsBesideFlags(t *testing.T) {
	t.Parallel()
	_, words, o, err := line(options.Environment{}, "explain", "a", "--leader-election", "false", "", "--strict-topology=true", "true", "--default-fstype", "", "-o", "true",
		"--feature-gates=A=true", "--timeout", "3s", "b", "--automaxprocs", "true", "--", "--enable-capacity", "", "false")
	if want := []string{"a", "true", "b", "--enable-capacity", "false"}; err != nil || !slices.Equal(words, want) {
		t.Errorf("words %q, %v, want %q", words, err, want)
	}
	warnings, _ := o.Validate()
	stray := slices.DeleteFunc(warnings, func(w string) bool { return !strings.Contains(w, "is ignored") })
	if want := []string{`"true" after --automaxprocs`, `"false" after --leader-election`}; !slices.EqualFunc(stray, want, strings.HasPrefix) {
		t.Errorf("warnings %q, want %q", stray, want)
	}
}

// A word that is left over must never start a second sidecar: it would take over the lease of the pod it was typed in.
func TestLeftoverWordsStartNothing(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		args []string
		want string
	}{
		"a typing error":           {args: []string{"--leader-election", "exlpain", "claim"}, want: "did you mean explain?"},
		"words after run":          {args: []string{"run", "--leader-election", "claim"}, want: `"claim" does not belong to a flag`},
		"flags after two dashes":   {args: []string{"run", "--", "--leader-election"}, want: `"--leader-election" does not belong to a flag`},
		"a word with the version":  {args: []string{"versin", "--version"}, want: "did you mean version?"},
		"true after a flag's text": {args: []string{"--csi-address=/x", "true"}, want: `"true"`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got := start(t, "fail", nil, tc.args...).wait(t)
			if got.code != exitUsage || !strings.Contains(got.stderr, tc.want) || !strings.Contains(got.lastWords, tc.want) || strings.Contains(got.stderr, "Version") {
				t.Errorf("exit %d, stderr %q, termination message %q, want %d and %q, and nothing started", got.code, got.stderr, got.lastWords, exitUsage, tc.want)
			}
		})
	}
}

func TestVersionAndHelpAreCommands(t *testing.T) {
	t.Parallel()
	if got, want := start(t, "fail", nil, "--leader-election", "version").wait(t), start(t, "fail", nil, "--version").wait(t); got.code != exitOK || got.stdout != want.stdout || got.stdout == "" {
		t.Errorf("version: exit %d, %q, want %q", got.code, got.stdout, want.stdout)
	}
	if got, want := start(t, "fail", nil, "help").wait(t), start(t, "fail", nil, "--help").wait(t); got.code != exitOK || got.stdout != want.stdout || got.stdout == "" {
		t.Errorf("help: exit %d, %q, want %q", got.code, got.stdout, want.stdout)
	}
}

// A flag of a command with the name of one of the sidecar's would hide it, and no pasted argument would reach it.
func TestCommandsHideNoFlag(t *testing.T) {
	t.Parallel()
	o := options.New(options.Environment{})
	sidecar := pflag.NewFlagSet("", pflag.ContinueOnError)
	o.AddFlags(sidecar)
	for _, command := range (&program{args: []string{"p"}}).newRootCommand(o, nil).Commands() {
		command.LocalNonPersistentFlags().VisitAll(func(f *pflag.Flag) {
			if sidecar.Lookup(f.Name) != nil || f.Shorthand != "" && sidecar.ShorthandLookup(f.Shorthand) != nil {
				t.Errorf("%s hides --%s", command.Name(), f.Name)
			}
		})
	}
}

func TestCompletion(t *testing.T) {
	t.Parallel()
	if got := start(t, "fail", nil, "completion", "bash").wait(t); got.code != exitOK || !strings.Contains(got.stdout, "complete -o default") {
		t.Errorf("exit %d, %q, want a script", got.code, got.stderr)
	}
	for want, args := range map[string][]string{"explain": {"expl"}, "pod/": {"explain", "po"}, "--leader-election-namespace": {"explain", "--leader-election-n"}} {
		if got := start(t, "fail", nil, append([]string{"__complete"}, args...)...).wait(t); got.code != exitOK || !strings.HasPrefix(got.stdout, want) {
			t.Errorf("%q is completed to %q, want %q", args, got.stdout, want)
		}
	}
}

// As a plugin of kubectl the program calls itself as the user does.
func TestNameOfThePlugin(t *testing.T) {
	t.Parallel()
	for file, want := range map[string]string{
		"/csi-provisioner":                 "csi-provisioner",
		"/oci-csi-provisioner":             "oci-csi-provisioner",
		"/usr/bin/kubectl-csi_provisioner": "kubectl csi-provisioner",
		"/usr/bin/oc-csi_provisioner.exe":  "oc csi-provisioner",
	} {
		var stderr strings.Builder
		p := program{args: []string{file, "explain", "--nosuch"}, stderr: &stderr, getenv: func(string) string { return "" }}
		if code := p.main(); code != exitUsage || !strings.Contains(stderr.String(), "See "+want+" explain --help.") {
			t.Errorf("exit %d, %s", code, &stderr)
		}
	}
}

// Without a command, the plugin would serve the cluster that kubectl points at.
func TestThePluginStartsNoSidecar(t *testing.T) {
	t.Parallel()
	for _, client := range []string{"kubectl", "oc"} {
		for _, args := range [][]string{nil, {"--kubeconfig=/some/cluster", "-v=2"}} {
			var stdout strings.Builder
			p := program{args: append([]string{"/usr/bin/" + client + "-csi_provisioner"}, args...), stdout: &stdout, getenv: func(string) string { return "" }}
			if code := p.main(); code != exitOK || !strings.Contains(stdout.String(), "Usage: "+client+" csi-provisioner COMMAND") { // p.run is nil
				t.Errorf("%s %q: exit %d, %s", client, args, code, &stdout)
			}
		}
	}
}

func TestHelpIsAsRecorded(t *testing.T) {
	t.Parallel()
	golden.Compare(t, "testdata/help.golden", start(t, "fail", nil, "--help").wait(t).stdout)
	for _, command := range []string{"check", "deleted", "undelete"} {
		golden.Compare(t, "testdata/"+command+"-help.golden", start(t, "fail", nil, command, "--help").wait(t).stdout)
	}
}

func TestParseRefuses(t *testing.T) {
	t.Parallel()
	tests := map[string]struct {
		args []string
		want []string // phrases of the one line
	}{
		"an unknown flag":                         {[]string{"--nosuch"}, []string{"unknown flag: --nosuch"}},
		"a misspelt flag, with a suggestion":      {[]string{"--csi-sddress=/x"}, []string{"--csi-sddress", "did you mean --csi-address?"}},
		"an underscore, with a suggestion":        {[]string{"--worker_threads=1"}, []string{"did you mean --worker-threads?"}},
		"another case, with a suggestion":         {[]string{"--Timeout=1s"}, []string{"did you mean --timeout?"}},
		"one dash, with the right form":           {[]string{"-csi-address=/x"}, []string{"-csi-address", "use two dashes: --csi-address"}},
		"a removed flag, with its replacement":    {[]string{"--provisioner=x"}, []string{"unknown flag: --provisioner", "the driver reports its name"}},
		"the old timeout":                         {[]string{"--connection-timeout=1s"}, []string{"--timeout"}},
		"the old election":                        {[]string{"--enable-leader-election"}, []string{"use --leader-election"}},
		"the old election type":                   {[]string{"--leader-election-type=leases"}, []string{"--leader-election"}},
		"an interim spelling":                     {[]string{"--extraCreateMetadata"}, []string{"use --extra-create-metadata"}},
		"another interim spelling":                {[]string{"--defaultFSType=ext4"}, []string{"use --default-fstype"}},
		"the old capacity mode":                   {[]string{"--capacity-controller-deployment-mode=central"}, []string{"--enable-capacity"}},
		"a flag of the old logger":                {[]string{"--alsologtostderr"}, []string{"unknown flag: --alsologtostderr", "--logging-format"}},
		"a flag of the old logger with a word":    {[]string{"--log_dir=/x"}, []string{"--vmodule"}},
		"a flag of the old logger with one dash":  {[]string{"-logtostderr"}, []string{"-logtostderr", "--logging-format"}},
		"a negative number of threads":            {[]string{"--worker-threads=-1"}, []string{"worker-threads", "-1"}},
		"more threads than there can be":          {[]string{"--worker-threads=4294967296"}, []string{"worker-threads", "out of range"}},
		"a duration without a unit":               {[]string{"--timeout=10"}, []string{"timeout", `a duration like "30s"`}},
		"a gate that is no bool":                  {[]string{"--feature-gates=Topology=maybe"}, []string{"feature-gates", "Topology: maybe"}},
		"a gate without a value":                  {[]string{"--feature-gates=Topology"}, []string{"feature-gates", "expect string=bool"}},
		"a label without a colon":                 {[]string{"--leader-election-labels=a=b"}, []string{"leader-election-labels", "key:value"}},
		"a label with two colons":                 {[]string{"--leader-election-labels=a:b:c"}, []string{"key:value"}},
		"no labels":                               {[]string{"--leader-election-labels="}, []string{"key:value"}},
		"a bool that is none":                     {[]string{"--leader-election=yes"}, []string{"leader-election"}},
		"a flag without its value":                {[]string{"--timeout"}, []string{"needs an argument", "--timeout"}},
		"--automaxprocs with a word":              {[]string{"--automaxprocs=many"}, []string{"automaxprocs", "true or false"}},
		"--version does not save what is unknown": {[]string{"--version", "--nosuch"}, []string{"--nosuch"}},
	}
	for name, tc := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, _, _, err := line(options.Environment{}, tc.args...)
			if err == nil {
				t.Fatalf("%q is accepted", tc.args)
			}
			if strings.Contains(err.Error(), "\n") {
				t.Errorf("error has more than one line: %q", err)
			}
			for _, want := range tc.want {
				if !strings.Contains(err.Error(), want) {
					t.Errorf("error %q does not mention %q", err, want)
				}
			}
		})
	}
}

func TestExplainHelpIsAsRecorded(t *testing.T) {
	t.Parallel()
	got := start(t, "fail", nil, "explain", "--csi-address=x", "--help").wait(t)
	if got.code != exitOK || got.stderr != "" {
		t.Errorf("exit %d, stderr %q", got.code, got.stderr)
	}
	golden.Compare(t, "testdata/explain-help.golden", got.stdout)
}

func TestExplainExitCodes(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		args []string
		code int
		want string
	}{
		"a flag that is none":  {args: []string{"--nosuch"}, code: exitUsage, want: "--nosuch"},
		"nothing to explain":   {code: exitUsage, want: "explain --help"},
		"no kubeconfig":        {args: []string{"--kubeconfig=/nonexistent", "c"}, code: exitError, want: "/nonexistent"},
		"no driver":            {args: []string{"--master=http://127.0.0.1:1", "--csi-address=/nonexistent", "--wait=10ms", "c"}, code: exitError, want: "--driver and --capabilities"},
		"no API server":        {args: []string{"--master=http://127.0.0.1:1", "--driver=d", "--capabilities=", "c"}, code: exitError, want: "127.0.0.1:1"},
		"a warning beside":     {args: []string{"--master=http://127.0.0.1:1", "--driver=d", "--capabilities=", "--worker-threads=0", "c"}, code: exitError, want: "warning: --worker-threads=0"},
		"a log when asked for": {args: []string{"--master=http://127.0.0.1:1", "--csi-address=/nonexistent", "--wait=2s", "-v=2", "c"}, code: exitError, want: "Waiting for the CSI driver"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got := start(t, "fail", []string{"HOME=/nonexistent"}, append([]string{"explain"}, tc.args...)...).wait(t)
			if got.code != tc.code || !strings.Contains(got.stderr, tc.want) || got.stdout != "" {
				t.Errorf("exit %d, stdout %q, stderr %q, want %d and %q", got.code, got.stdout, got.stderr, tc.code, tc.want)
			}
			if got.lastWords != "" {
				t.Errorf("the sidecar's termination message became %q", got.lastWords)
			}
		})
	}
}
