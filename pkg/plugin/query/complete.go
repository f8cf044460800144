package query

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
)

// This file provides shell completion for the arguments and flags of a command.

// completionTimeout is how long a shell may hang after the user has pressed Tab.
const completionTimeout = 5 * time.Second

// Arguments is the key in Base.Completions for the positional arguments of a command.
const Arguments = ""

// Completion returns the words that a shell may offer. They may be in any order, and may repeat.
type Completion func(ctx context.Context) ([]string, error)

// AddCompletions lets cobra complete the arguments and flags of the command. The flags of o.Own must
// have been added to the command already.
func (o *Base) AddCompletions(command *cobra.Command) {
	// A registration fails only for a flag that does not exist, which then needs no completion.
	formats := cobra.FixedCompletions(o.outputFormats(), cobra.ShellCompDirectiveNoFileComp)
	_ = command.RegisterFlagCompletionFunc("output", formats)

	command.ValidArgsFunction = cobra.NoFileCompletions
	for flag, complete := range o.Completions {
		if flag == Arguments {
			command.ValidArgsFunction = o.cobraCompletion(complete)
		} else {
			_ = command.RegisterFlagCompletionFunc(flag, o.cobraCompletion(complete))
		}
	}
}

// cobraCompletion adapts a Completion to cobra.
func (o *Base) cobraCompletion(complete Completion) cobra.CompletionFunc {
	return func(_ *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		// The command itself does not run during a completion, so its options are prepared here.
		o.Args = args
		o.Connection.AsKubectl = true

		ctx, cancel := context.WithTimeout(context.Background(), completionTimeout)
		defer cancel()
		words, err := complete(ctx)
		if err != nil {
			cobra.CompErrorln(err.Error())
			return nil, cobra.ShellCompDirectiveError
		}
		return selectCompletions(words, prefix)
	}
}

// selectCompletions returns the words that begin with the prefix and need no quoting in a shell,
// sorted, and tells the shell how to insert them.
func selectCompletions(words []string, prefix string) ([]string, cobra.ShellCompDirective) {
	words = slices.DeleteFunc(words, func(word string) bool {
		needsQuoting := hint.Word(word) != word
		return needsQuoting || !strings.HasPrefix(word, prefix)
	})
	slices.Sort(words)

	// After a kind, such as "pvc/", the name follows without a space.
	if len(words) > 0 && strings.HasSuffix(words[0], "/") {
		return words, cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveNoSpace
	}
	return slices.Compact(words), cobra.ShellCompDirectiveNoFileComp
}
