package app

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
)

// Main runs the command line of this process and returns its exit code: 0 for success, 2 for a command line that cannot be parsed, 1 for
// other errors. version is that of the program.
func Main(version string) int {
	recoverClientGoPanics()
	silenceGRPC()
	p := program{
		args: os.Args, stdout: os.Stdout, stderr: os.Stderr, getenv: os.Getenv,
		accountDir: process.ServiceAccountDir, terminationLog: process.TerminationLog,
		version: version, run: Run, exit: os.Exit,
	}
	return p.main()
}

// recoverClientGoPanics makes client-go log and count panics of its goroutines. By default they end the process. It must be called
// before any of these goroutines runs.
func recoverClientGoPanics() {
	utilruntime.ReallyCrash = false
	utilruntime.PanicHandlers = append(utilruntime.PanicHandlers, func(context.Context, any) { loop.CountPanic("client-go") })
}

// main returns the exit code.
func (p *program) main() int {
	options := NewOptions(ReadEnvironment(p.getenv, p.accountDir))
	options.Version = p.version
	code := exitOK
	root := p.command(options, &code)
	root.SetArgs(options.trim(root, p.args[1:]))
	if command, err := root.ExecuteC(); err != nil {
		code = exitUsage
		p.printError(command.CommandPath(), err)
		fmt.Fprintf(p.stderr, "See %s --help.\n", command.CommandPath())
		if command == root || command.Name() == runCommand {
			p.terminationMessage(err)
		}
	}
	return code
}

// command returns the root command. Its Execute returns only errors of the command line; other exit codes are written to code. All
// commands have the flags of the sidecar, so that its arguments can be pasted.
func (p *program) command(o *Options, code *int) *cobra.Command {
	serve := func(*cobra.Command, []string) {
		if o.Connection.version {
			p.printVersion()
		} else {
			*code = p.serve(o)
		}
	}
	root := &cobra.Command{
		Use: "csi-provisioner", Args: noArguments, Run: serve, SilenceErrors: true, SilenceUsage: true, SuggestionsMinimumDistance: 2,
		Annotations: map[string]string{cobra.CommandDisplayNameAnnotation: displayName(p.args[0])},
	}
	root.SetOut(p.stdout)
	root.SetErr(p.stderr)
	root.SetHelpFunc(func(command *cobra.Command, _ []string) { writeHelp(p.stdout, command, o) })
	root.SetFlagErrorFunc(withHint)
	o.AddFlags(root.PersistentFlags())
	root.AddCommand(
		&cobra.Command{Use: runCommand, Short: "Provision volumes; the default", Args: noArguments, Run: serve},
		&cobra.Command{Use: "version", Short: "Print the version", Args: cobra.NoArgs, Run: func(*cobra.Command, []string) { p.printVersion() }},
	)
	for _, q := range []query{newExplainOptions(o), newCheckOptions(o), newOperationsOptions(o), newAuditOptions(o)} {
		shared := q.shared()
		command := &cobra.Command{Use: shared.command, Short: shared.short, Long: shared.long, Args: cobra.ArbitraryArgs, Run: func(_ *cobra.Command, args []string) {
			if shared.args = args; o.Connection.version {
				p.printVersion()
			} else {
				*code = p.runQuery(q)
			}
		}}
		command.Flags().SortFlags = false
		command.Flags().AddFlagSet(shared.own)
		root.AddCommand(command)
	}
	return root
}

func (p *program) printVersion() { fmt.Fprintf(p.stdout, "%s %s\n", p.args[0], p.version) }

// noArguments refuses arguments, so that a mistyped command does not start a second sidecar.
func noArguments(command *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	remedy := fmt.Sprintf("delete it, or write it as the value of its flag, as in --flag=%s", args[0])
	if command.HasParent() {
		return fmt.Errorf("%q belongs to no flag: %s", args[0], remedy)
	}
	if similar := command.SuggestionsFor(args[0]); len(similar) > 0 {
		return fmt.Errorf("unknown command %q, did you mean %s? If not, %s", args[0], strings.Join(similar, " or "), remedy)
	}
	return fmt.Errorf("unknown command %q: %s; %s --help lists the commands", args[0], remedy, command.CommandPath())
}

// trim returns args without empty arguments, which Helm charts may produce, and without "true" or "false" as a separate argument
// after a boolean flag. Like external-provisioner, the flag does not take these as its value: Validate warns about them.
func (o *Options) trim(root *cobra.Command, args []string) []string {
	if len(args) > 0 && strings.HasPrefix(args[0], cobra.ShellCompRequestCmd) {
		return args // the shell asks for completions of the last one
	}
	kept := []string{}
	for i := 0; i < len(args); i++ {
		if isEmpty(args[i]) {
			continue
		}
		kept = append(kept, args[i])
		if args[i] == "--" {
			return append(kept, slices.DeleteFunc(slices.Clone(args[i+1:]), isEmpty)...)
		}
		flag := flagOf(root, args[i])
		if flag == nil || i+1 == len(args) {
			continue
		}
		if next := args[i+1]; flag.NoOptDefVal == "" {
			kept = append(kept, next)
			i++
		} else if next == "true" || next == "false" {
			o.strayBools[flag.Name] = next
			i++
		}
	}
	return kept
}

// flagOf returns the flag of any command that arg names without a value, nil if there is none.
func flagOf(root *cobra.Command, arg string) *pflag.Flag {
	sets := []*pflag.FlagSet{root.PersistentFlags()}
	for _, command := range root.Commands() {
		sets = append(sets, command.Flags())
	}
	for _, flags := range sets {
		var flag *pflag.Flag
		if name, long := strings.CutPrefix(arg, "--"); long {
			flag = flags.Lookup(name)
		} else if len(arg) == 2 && arg[0] == '-' {
			flag = flags.ShorthandLookup(arg[1:])
		}
		if flag != nil {
			return flag
		}
	}
	return nil
}

// removedFlags are flags of earlier releases of external-provisioner: name → replacement.
var removedFlags = map[string]string{
	"provisioner":                         "remove it, the driver reports its name",
	"connection-timeout":                  "remove it, see --timeout",
	"enable-leader-election":              "use --leader-election",
	"leader-election-type":                "remove it, the lock is always a Lease; see --leader-election",
	"extraCreateMetadata":                 "use --extra-create-metadata",
	"defaultFSType":                       "use --default-fstype",
	"capacity-controller-deployment-mode": "use --enable-capacity, with --node-deployment where it was local",
	"enable-node-deployment":              "use --node-deployment",
}

// removedLoggingFlags are flags of klog that external-provisioner had once, with one hint for all of them.
var (
	removedLoggingFlags = []string{"add_dir_header", "alsologtostderr", "legacy_stderr_threshold_behavior", "log_backtrace_at", "log_dir", "log_file", "log_file_max_size", "logtostderr", "one_output", "skip_headers", "skip_log_headers", "stderrthreshold"}
	removedLoggingHint  = "remove it, the log goes to stderr; see -v, --vmodule and --logging-format"
)

// withHint adds to a flag error the flag that the operator probably meant.
func withHint(command *cobra.Command, err error) error {
	unknown, ok := errors.AsType[*pflag.NotExistError](err)
	if !ok {
		return err
	}
	name := unknown.GetSpecifiedName()
	if short, _, _ := strings.Cut(unknown.GetSpecifiedShortnames(), "="); len(short) > 1 {
		if name = short; command.Flags().Lookup(name) != nil {
			return fmt.Errorf("unknown flag: -%s (use two dashes: --%s)", name, name)
		}
		err = fmt.Errorf("unknown flag: -%s", name)
	}
	if what := replacement(command.Flags(), name); what != "" {
		return fmt.Errorf("%w (%s)", err, what)
	}
	return err
}

// replacement returns what to use in place of the flag with that name, "" if that is not known.
func replacement(flags *pflag.FlagSet, name string) string {
	if what, ok := removedFlags[name]; ok {
		return what
	}
	if slices.Contains(removedLoggingFlags, strings.ReplaceAll(name, "-", "_")) {
		return removedLoggingHint
	}
	// cobra can suggest only commands, so make one for each flag.
	names := &cobra.Command{SuggestionsMinimumDistance: 2}
	flags.VisitAll(func(f *pflag.Flag) {
		names.AddCommand(&cobra.Command{Use: f.Name, Run: func(*cobra.Command, []string) {}})
	})
	if similar := names.SuggestionsFor(strings.ReplaceAll(name, "_", "-")); len(similar) > 0 {
		return "did you mean --" + strings.Join(similar, " or --") + "?"
	}
	return ""
}
