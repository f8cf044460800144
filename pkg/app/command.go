package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	cliflag "k8s.io/component-base/cli/flag"
	"k8s.io/component-base/logs"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
)

// Main runs the command line of this process and returns its exit code: 0 for success, 2 for a command line that cannot
// be parsed, 1 for other errors. version is that of the program.
func Main(version string) int {
	recoverClientGoPanics()
	silenceGRPC()
	p := program{
		args: os.Args, stdout: os.Stdout, stderr: os.Stderr, getenv: os.Getenv,
		accountDir: process.ServiceAccountDir, terminationLog: process.TerminationLog,
		version: version, run: run, exit: os.Exit,
	}
	return p.main()
}

// recoverClientGoPanics makes client-go log and count panics of its goroutines. By default they end the process. It
// must be called before any of these goroutines runs.
func recoverClientGoPanics() {
	utilruntime.ReallyCrash = false
	utilruntime.PanicHandlers = append(utilruntime.PanicHandlers,
		func(context.Context, any) { loop.CountPanic("client-go") })
}

// main returns the exit code.
func (p *program) main() int {
	// To complete the command line of a plugin, kubectl runs the program with this prefix in its name.
	if name, ok := strings.CutPrefix(filepath.Base(p.args[0]), "kubectl_complete-"); ok {
		p.args = append([]string{"kubectl-" + name, cobra.ShellCompRequestCmd}, p.args[1:]...)
	}
	o := options.New(options.ReadEnvironment(p.getenv, p.accountDir))
	o.Version = p.version
	code := exitOK
	root := p.command(o, &code)
	root.SetArgs(o.Trim(root, p.args[1:]))
	if command, err := root.ExecuteC(); err != nil {
		code = exitUsage
		p.printError(&query.Page{Program: invocation(p.args[0])}, command.CommandPath(), err)
		fmt.Fprintf(p.stderr, "See %s --help.\n", command.CommandPath())
		if command == root || command.Name() == options.RunCommand {
			p.terminationMessage(err)
		}
	}
	return code
}

// command returns the root command. Its Execute returns only errors of the command line; other exit codes are written
// to code. All commands have the flags of the sidecar, so that its arguments can be pasted.
func (p *program) command(o *options.Options, code *int) *cobra.Command {
	serve := func(*cobra.Command, []string) {
		if o.Connection.ShowVersion {
			p.printVersion()
		} else {
			*code = p.serve(o)
		}
	}
	root := &cobra.Command{
		Use: "csi-provisioner", Args: options.NoArguments, Run: serve, SilenceErrors: true, SilenceUsage: true,
		SuggestionsMinimumDistance: 2,
		Annotations:                map[string]string{cobra.CommandDisplayNameAnnotation: displayName(p.args[0])},
	}
	root.SetOut(p.stdout)
	root.SetErr(p.stderr)
	root.SetHelpFunc(func(command *cobra.Command, _ []string) {
		var help strings.Builder
		writeHelp(&help, command, o, isPlugin(p.args[0]))
		fmt.Fprint(p.stdout, hint.AsCalled(help.String(), root.DisplayName()))
	})
	root.SetFlagErrorFunc(options.WithHint)
	o.AddFlags(root.PersistentFlags())
	root.AddCommand(
		&cobra.Command{Use: options.RunCommand, Short: "Run the sidecar (the default command)", Args: options.NoArguments,
			Run: serve},
		&cobra.Command{Use: "version", Short: "Print the version", Args: cobra.NoArgs,
			Run: func(*cobra.Command, []string) { p.printVersion() }},
	)
	if isPlugin(p.args[0]) { // on a workstation, a sidecar would serve whatever cluster kubectl points at
		root.Run = func(*cobra.Command, []string) { p.pluginHelp(root, o) }
	}
	for _, q := range plugin.Commands(o) {
		shared := q.Shared()
		shared.Program = invocation(p.args[0])
		shared.Stderr = p.stderr
		command := &cobra.Command{Use: shared.Name, Short: shared.Short, Long: shared.Long, Args: cobra.ArbitraryArgs,
			Run: func(_ *cobra.Command, args []string) {
				if shared.Args = args; o.Connection.ShowVersion {
					p.printVersion()
				} else {
					*code = p.runQuery(q)
				}
			}}
		command.Flags().SortFlags = false
		command.Flags().AddFlagSet(shared.Own)
		shared.AddCompletions(command)
		root.AddCommand(command)
	}
	return root
}

// pluginHelp is what the plugin of kubectl does without a command.
func (p *program) pluginHelp(root *cobra.Command, o *options.Options) {
	if o.Connection.ShowVersion {
		p.printVersion()
		return
	}
	root.HelpFunc()(root, nil)
}

func (p *program) printVersion() { fmt.Fprintf(p.stdout, "%s %s\n", p.args[0], p.version) }

// helpWidth is the number of columns of the help.
const helpWidth = 80

const rootHelp = `csi-provisioner dynamically provisions and deletes the volumes of a CSI driver
for PersistentVolumeClaims (PVCs).

Usage: csi-provisioner [command] [flags]`

const pluginIntroduction = `Diagnose CSI provisioning, and rescue deleted PVCs. Start with status.

Usage: kubectl csi-provisioner COMMAND [flags]`

// writeHelp prints the help of a command. The flags of the sidecar appear only for the commands that
// start it, which the plugin's root command doesn't.
func writeHelp(w io.Writer, command *cobra.Command, o *options.Options, asPlugin bool) {
	switch {
	case asPlugin && !command.HasParent():
		fmt.Fprintln(w, pluginIntroduction)
		writeCommands(w, command, options.RunCommand)
		fmt.Fprintln(w, "\nFor the flags of a command, run: kubectl csi-provisioner COMMAND --help")
	case !command.HasParent() || command.Name() == options.RunCommand:
		fmt.Fprintln(w, rootHelp)
		writeCommands(w, command.Root())
		sections := o.Sections()
		sections.FlagSet("Other").BoolP("help", "h", false, "Print help for the command and exit.")
		writeSections(w, sections)
	default:
		writeCommandHelp(w, command, asPlugin)
	}
}

// writeCommandHelp prints the help of a subcommand with only its own flags.
func writeCommandHelp(w io.Writer, command *cobra.Command, asPlugin bool) {
	fmt.Fprintln(w, strings.TrimSpace(cmp.Or(command.Long, command.Short)))
	if !strings.Contains(command.Long, "Usage:") {
		fmt.Fprintf(w, "\nUsage: %s\n", command.UseLine())
	}
	writeCommands(w, command)

	var sections cliflag.NamedFlagSets
	sections.FlagSet(command.Name()).AddFlagSet(command.NonInheritedFlags())
	writeSections(w, sections)

	sidecarHelp := "--help"
	if asPlugin {
		sidecarHelp = options.RunCommand + " --help"
	}
	fmt.Fprintln(w, "\nFor the flags of the sidecar, run: kubectl csi-provisioner", sidecarHelp)
}

func writeCommands(w io.Writer, command *cobra.Command, except ...string) {
	for _, sub := range command.Commands() {
		if (sub.IsAvailableCommand() || sub.Name() == "help") && !slices.Contains(except, sub.Name()) {
			fmt.Fprintf(w, "  %-12s%s\n", sub.Name(), sub.Short)
		}
	}
}

// runQuery runs such a command and returns the exit code: 0 after any answer, 2 for a wrong command line, and 1 for
// other errors.
func (p *program) runQuery(q query.Command) int {
	o := q.Shared()
	name := displayName(p.args[0]) + " " + o.Name
	o.Connection.AsKubectl = true
	query.RememberCommands()
	var f options.Findings
	q.ValidateArgs(&f)
	o.ValidateShared(&f)
	if len(f.Errs) > 0 {
		p.printError(o.NewPage(), name, errors.Join(f.Errs...))
		fmt.Fprintf(p.stderr, "See %s --help.\n", name)
		return exitUsage
	}
	defer logs.FlushLogs()
	logger, err := o.StartLog()
	if err == nil {
		for _, warning := range f.Warnings {
			p.printError(o.NewPage(), name, errors.New("warning: "+warning))
		}
		ctx, cancel := context.WithTimeoutCause(klog.NewContext(context.Background(), logger), o.Wait,
			fmt.Errorf("timed out after %s (--wait)", o.Wait))
		defer cancel()

		ctx, stopProgress := o.ShowProgress(ctx)
		var a query.Answer
		a, err = q.Answer(ctx)
		stopProgress()
		if a != nil {
			err = errors.Join(o.Print(p.stdout, a), err)
		}
	}
	if err != nil {
		p.printError(o.NewPage(), name, err)
		return exitError
	}
	return exitOK
}
