package query

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
)

// completionWait is how long a shell may hang after Tab.
const completionWait = 5 * time.Second

// Arguments is the key of Base.Completions for the arguments of a command.
const Arguments = ""

// Completion returns the words that a shell may offer, in any order and with repetitions.
type Completion func(ctx context.Context) ([]string, error)

// AddCompletions lets cobra complete the arguments and flags of the command, which must have the flags of Own.
func (o *Base) AddCompletions(command *cobra.Command) {
	// A registration fails only for a flag that does not exist, which then needs no completion.
	_ = command.RegisterFlagCompletionFunc("output", cobra.FixedCompletions(o.outputFormats(), cobra.ShellCompDirectiveNoFileComp))
	command.ValidArgsFunction = cobra.NoFileCompletions
	for flag, complete := range o.Completions {
		if flag == Arguments {
			command.ValidArgsFunction = o.forCobra(complete)
		} else {
			_ = command.RegisterFlagCompletionFunc(flag, o.forCobra(complete))
		}
	}
}

func (o *Base) forCobra(complete Completion) cobra.CompletionFunc {
	return func(_ *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		o.Args, o.Connection.AsKubectl = args, true
		ctx, cancel := context.WithTimeout(context.Background(), completionWait)
		defer cancel()
		words, err := complete(ctx)
		if err != nil {
			cobra.CompErrorln(err.Error())
			return nil, cobra.ShellCompDirectiveError
		}
		words = slices.DeleteFunc(words, func(word string) bool { return !strings.HasPrefix(word, prefix) || hint.Word(word) != word })
		slices.Sort(words)
		if len(words) > 0 && strings.HasSuffix(words[0], "/") { // The name follows a kind without a space.
			return words, cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveNoSpace
		}
		return slices.Compact(words), cobra.ShellCompDirectiveNoFileComp
	}
}
