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
	"github.com/spf13/pflag"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	cliflag "k8s.io/component-base/cli/flag"
	"k8s.io/component-base/logs"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// Main runs the command line of this process, which starts either the sidecar or a diagnostic
// command. It returns the exit code: 0 for success, 2 for a usage error, and 1 for other errors.
func Main(version string) int {
	recoverClientGoPanics()
	silenceGRPC()
	p := program{
		args:           os.Args,
		stdout:         os.Stdout,
		stderr:         os.Stderr,
		getenv:         os.Getenv,
		accountDir:     process.ServiceAccountDir,
		terminationLog: process.TerminationLog,
		version:        version,
		run:            runAsProgram,
		exit:           os.Exit,
	}
	return p.main()
}

// recoverClientGoPanics makes client-go log and count the panics of its goroutines, which by default
// end the process. It must be called before any of those goroutines starts.
func recoverClientGoPanics() {
	utilruntime.ReallyCrash = false
	utilruntime.PanicHandlers = append(utilruntime.PanicHandlers,
		func(context.Context, any) { loop.CountPanic("client-go") })
}

// main parses the arguments, runs the command that they select, and returns the exit code.
func (p *program) main() int {
	// To complete the arguments of a plugin, kubectl runs kubectl_complete-NAME. Turn such a call
	// into cobra's hidden completion command.
	if name, ok := strings.CutPrefix(filepath.Base(p.args[0]), "kubectl_complete-"); ok {
		p.args = append([]string{"kubectl-" + name, cobra.ShellCompRequestCmd}, p.args[1:]...)
	}

	o := options.New(options.ReadEnvironment(p.getenv, p.accountDir))
	o.Version = p.version
	exitCode := exitOK
	root := p.newRootCommand(o, &exitCode)
	root.SetArgs(o.Trim(root, p.args[1:]))

	if command, err := root.ExecuteC(); err != nil {
		exitCode = exitUsage
		p.printError(&query.Page{Program: invocation(p.args[0])}, command.CommandPath(), err)
		fmt.Fprintf(p.stderr, "See %s --help.\n", command.CommandPath())
		// Only the sidecar itself, and no diagnostic command, writes the container's termination log.
		if command == root || command.Name() == options.RunCommand {
			p.writeTerminationMessage(err)
		}
	}
	return exitCode
}

// newRootCommand builds the tree of cobra commands. When the tree is executed, it returns only usage
// errors. A command reports any other result by storing it in exitCode. Every command accepts the
// sidecar's flags, so that users can paste the sidecar's arguments.
func (p *program) newRootCommand(o *options.Options, exitCode *int) *cobra.Command {
	serve := func(*cobra.Command, []string) {
		if o.Connection.ShowVersion {
			p.printVersion()
		} else {
			*exitCode = p.serve(o)
		}
	}

	root := &cobra.Command{
		Use:                        "csi-provisioner",
		Args:                       options.NoArguments,
		Run:                        serve,
		SilenceErrors:              true,
		SilenceUsage:               true,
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
	if isPlugin(p.args[0]) {
		// The plugin prints its help by default. If it started the sidecar instead, a workstation
		// would begin to provision volumes in whatever cluster kubectl uses.
		root.Run = func(*cobra.Command, []string) { p.printPluginHelp(root, o) }
	}

	// Add the diagnostic commands, such as status and check.
	for _, subcommand := range plugin.Commands(o) {
		base := subcommand.Shared()
		base.Program = invocation(p.args[0])
		base.Stderr = p.stderr
		command := &cobra.Command{Use: base.Name, Short: base.Short, Long: base.Long, Args: cobra.ArbitraryArgs,
			Run: func(_ *cobra.Command, args []string) {
				// The command reads its positional arguments from base.
				if base.Args = args; o.Connection.ShowVersion {
					p.printVersion()
				} else {
					*exitCode = p.runQuery(subcommand)
				}
			}}
		command.Flags().SortFlags = false
		command.Flags().AddFlagSet(base.Own)
		base.AddCompletions(command)
		root.AddCommand(command)
	}
	return root
}

// printPluginHelp prints the help or the version when the kubectl plugin is run without a command.
func (p *program) printPluginHelp(root *cobra.Command, o *options.Options) {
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

// writeHelp prints the help of a command. It lists the sidecar's flags only for a command that starts
// the sidecar: run, and the root command unless the program is called as a kubectl plugin.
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
	own := sections.FlagSet(command.Name())
	command.NonInheritedFlags().VisitAll(func(flag *pflag.Flag) {
		if flag.Annotations[query.ConnectionAnnotation] != nil {
			sections.FlagSet("connection").AddFlag(flag)
		} else {
			own.AddFlag(flag)
		}
	})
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

// runQuery runs one of the plugin's commands, such as status, and returns the exit code. A command
// can print an answer and still fail, as check does when it finds a problem.
func (p *program) runQuery(command query.Command) int {
	base := command.Shared()
	name := displayName(p.args[0]) + " " + base.Name
	base.Connection.AsKubectl = true
	query.RememberCommands() // This lets the output tell our suggested commands from quoted text.

	var findings options.Findings
	command.ValidateArgs(&findings)
	base.ValidateShared(&findings)
	if len(findings.Errs) > 0 {
		p.printError(base.NewPage(), name, errors.Join(findings.Errs...))
		fmt.Fprintf(p.stderr, "See %s --help.\n", name)
		return exitUsage
	}

	defer logs.FlushLogs()
	logger, err := base.StartLog()
	if err == nil {
		for _, warning := range findings.Warnings {
			p.printError(base.NewPage(), name, errors.New("warning: "+warning))
		}
		ctx, cancel := context.WithTimeoutCause(klog.NewContext(context.Background(), logger), base.Wait,
			fmt.Errorf("timed out after %s (--wait)", base.Wait))
		defer cancel()

		ctx, stopProgress := base.ShowProgress(ctx)
		var answer query.Answer
		answer, err = command.Answer(ctx)
		stopProgress()
		timeout := context.Cause(ctx)
		if answer != nil {
			err = errors.Join(base.Print(p.stdout, answer), err)
		}

		// A read that has timed out may only say "deadline exceeded", or leave a gap in the answer.
		if timeout != nil && !strings.Contains(fmt.Sprint(err), "--wait") {
			p.printError(base.NewPage(), name, fmt.Errorf("warning: %w, so the answer may be incomplete", timeout))
		}
	}

	if err != nil {
		p.printError(base.NewPage(), name, err)
		return exitError
	}
	return exitOK
}
