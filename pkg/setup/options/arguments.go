package options

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// RunCommand is the name of the subcommand that runs the sidecar. It is also the default command.
const RunCommand = "run"

// NoArguments is a cobra validator that rejects positional arguments, so that a mistyped command does
// not start a second sidecar.
func NoArguments(command *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	remedy := fmt.Sprintf("remove it, or write it as the value of its flag, as in --flag=%s", args[0])
	if command.HasParent() {
		return fmt.Errorf("%q does not belong to a flag: %s", args[0], remedy)
	}
	if similar := command.SuggestionsFor(args[0]); len(similar) > 0 {
		return fmt.Errorf("unknown command %q, did you mean %s? If not, %s", args[0], strings.Join(similar, " or "), remedy)
	}
	return fmt.Errorf("unknown command %q: %s; %s --help lists the commands", args[0], remedy, command.CommandPath())
}

// Trim prepares args for cobra. It drops two kinds of arguments:
//   - Empty arguments, which Helm charts may produce. The empty value of a flag is kept.
//   - A separate "true" or "false" after a boolean flag. As in external-provisioner, such a word is
//     not the flag's value. Trim records the word in o, so that Validate can warn about it.
func (o *Options) Trim(root *cobra.Command, args []string) []string {
	if len(args) > 0 && strings.HasPrefix(args[0], cobra.ShellCompRequestCmd) {
		return args // The shell wants to complete the last argument, which may be empty.
	}

	kept := []string{}
	for i := 0; i < len(args); i++ {
		if isEmpty(args[i]) {
			continue
		}
		kept = append(kept, args[i])
		if args[i] == "--" { // No flags follow.
			return append(kept, slices.DeleteFunc(slices.Clone(args[i+1:]), isEmpty)...)
		}

		flag := flagOf(root, args[i])
		if flag == nil || i+1 == len(args) {
			continue
		}

		// If the next argument belongs to this flag, handle it here, and skip it with i++. In pflag,
		// NoOptDefVal is empty for a flag that needs a value, and "true" for a boolean flag.
		if next := args[i+1]; flag.NoOptDefVal == "" {
			kept = append(kept, next) // This is the flag's value, so keep it even if it is empty.
			i++
		} else if next == "true" || next == "false" {
			o.Flags.strayBools[flag.Name] = next
			i++
		}
	}
	return kept
}

// flagOf returns the flag that arg names, such as "--timeout" or "-v", in any command. It returns nil
// if arg is not a known flag, or already includes a value.
func flagOf(root *cobra.Command, arg string) *pflag.Flag {
	sets := []*pflag.FlagSet{root.PersistentFlags()}
	for _, command := range root.Commands() {
		sets = append(sets, command.Flags())
	}
	for _, flags := range sets {
		var flag *pflag.Flag
		if name, isLong := strings.CutPrefix(arg, "--"); isLong {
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

// removedFlags maps flags of earlier releases, mostly of external-provisioner, to advice on what to do instead.
var removedFlags = map[string]string{
	"provisioner":                         "remove it, the driver reports its name",
	"connection-timeout":                  "remove it, see --timeout",
	"enable-leader-election":              "use --leader-election",
	"leader-election-type":                "remove it, the lock is always a Lease; see --leader-election",
	"extraCreateMetadata":                 "use --extra-create-metadata",
	"defaultFSType":                       "use --default-fstype",
	"capacity-controller-deployment-mode": "use --enable-capacity, with --node-deployment where it was local",
	"enable-node-deployment":              "use --node-deployment",
	"provisioning-marker-delay":           "remove it, it had no effect",
}

// removedLoggingFlags are klog flags that external-provisioner used to have. They share one hint.
var (
	removedLoggingFlags = []string{
		"add_dir_header",
		"alsologtostderr",
		"legacy_stderr_threshold_behavior",
		"log_backtrace_at",
		"log_dir",
		"log_file",
		"log_file_max_size",
		"logtostderr",
		"one_output",
		"skip_headers",
		"skip_log_headers",
		"stderrthreshold",
	}
	removedLoggingHint = "remove it, the log goes to stderr; see -v, --vmodule and --logging-format"
)

// WithHint extends an error about an unknown flag with the flag that the user probably meant.
func WithHint(command *cobra.Command, err error) error {
	unknown, ok := errors.AsType[*pflag.NotExistError](err)
	if !ok {
		return err
	}

	name := unknown.GetSpecifiedName()
	// pflag reads a long name after a single dash, such as -timeout, as a series of one-letter flags,
	// and reports only one unknown letter. In that case, name is replaced with the whole series.
	if letters, _, _ := strings.Cut(unknown.GetSpecifiedShortnames(), "="); len(letters) > 1 {
		if name = letters; command.Flags().Lookup(name) != nil {
			return fmt.Errorf("unknown flag: -%s (use two dashes: --%s)", name, name)
		}
		err = fmt.Errorf("unknown flag: -%s", name)
	}

	if advice := adviceForUnknownFlag(command.Flags(), name); advice != "" {
		return fmt.Errorf("%w (%s)", err, advice)
	}
	return err
}

// adviceForUnknownFlag says what replaces a removed flag, or suggests flags with a similar name. It
// returns "" if there is no advice.
func adviceForUnknownFlag(flags *pflag.FlagSet, name string) string {
	if advice, ok := removedFlags[name]; ok {
		return advice
	}
	if slices.Contains(removedLoggingFlags, strings.ReplaceAll(name, "-", "_")) {
		return removedLoggingHint
	}

	// cobra can suggest only commands, so make a dummy command for each flag.
	suggester := &cobra.Command{SuggestionsMinimumDistance: 2}
	flags.VisitAll(func(f *pflag.Flag) {
		suggester.AddCommand(&cobra.Command{Use: f.Name, Run: func(*cobra.Command, []string) {}})
	})
	if similar := suggester.SuggestionsFor(strings.ReplaceAll(name, "_", "-")); len(similar) > 0 {
		return "did you mean --" + strings.Join(similar, " or --") + "?"
	}
	return ""
}
