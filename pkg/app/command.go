package app

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	cliflag "k8s.io/component-base/cli/flag"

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

// helpWidth is the number of columns of the help.
const helpWidth = 100

const rootHelp = `csi-provisioner dynamically provisions and deletes volumes of a CSI driver for PersistentVolumeClaims.

Usage: csi-provisioner [command] [flags]`

// writeHelp prints the help of a command. Only that of the root and run has the flags of the sidecar.
func writeHelp(w io.Writer, command *cobra.Command, o *Options) {
	if !command.HasParent() || command.Name() == runCommand {
		fmt.Fprintln(w, rootHelp)
		writeCommands(w, command.Root())
		sections := o.sections()
		sections.FlagSet("Other").BoolP("help", "h", false, "Print the help of the command and exit.")
		cliflag.PrintSections(w, sections, helpWidth)
		return
	}
	fmt.Fprintln(w, strings.TrimSpace(cmp.Or(command.Long, command.Short)))
	if !strings.Contains(command.Long, "Usage:") {
		fmt.Fprintf(w, "\nUsage: %s\n", command.UseLine())
	}
	writeCommands(w, command)
	var sections cliflag.NamedFlagSets
	sections.FlagSet(command.Name()).AddFlagSet(command.NonInheritedFlags())
	cliflag.PrintSections(w, sections, helpWidth)
	fmt.Fprintln(w, "\nThe other flags: csi-provisioner --help")
}

func writeCommands(w io.Writer, command *cobra.Command) {
	for _, sub := range command.Commands() {
		if sub.IsAvailableCommand() || sub.Name() == "help" {
			fmt.Fprintf(w, "  %-12s%s\n", sub.Name(), sub.Short)
		}
	}
}
