package query

import (
	"bytes"
	"encoding/json"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/spf13/pflag"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
)

// This file completes the shell commands that an answer suggests. If the user has selected a cluster
// or an identity with flags such as --context, a suggested command gets the same flags, so that it
// reaches the same cluster when it is pasted.

// connectionFlags are the flags with which a suggested command reaches the cluster as the running
// command does. Each flag is preceded by a space. There are two versions, because the plugin and
// kubectl have different names for the flag with the server's URL.
type connectionFlags struct {
	plugin  string
	kubectl string
}

// givenConnection returns the connection flags that the user gave.
func (o *Base) givenConnection() connectionFlags {
	if o.Options == nil {
		return connectionFlags{}
	}
	if o.BesideSidecar {
		// The options include the sidecar's own flags, which the user did not give.
		return o.connectionBeforeAdoption
	}

	flags := []string{
		// Windows accepts forward slashes, which need no quotes in any shell.
		formatFlag("kubeconfig", filepath.ToSlash(o.Connection.Kubeconfig)),
		formatFlag("context", o.Connection.Context),
		formatFlag("as", o.Connection.As),
	}
	for _, group := range o.AsGroups {
		flags = append(flags, formatFlag("as-group", group))
	}
	if o.RequestTimeout != 0 {
		flags = append(flags, formatFlag("request-timeout", o.RequestTimeout.String()))
	}
	for _, flag := range o.overrideFlags {
		if flag.Value.String() != flag.DefValue {
			flags = append(flags, formatFlag(flag.Name, repeatableValue(flag)))
		}
	}

	common := strings.Join(flags, "")
	server := cluster.WithoutCredentials(o.Connection.Master)
	return connectionFlags{
		plugin:  common + formatFlag("master", server),
		kubectl: common + formatFlag("server", server),
	}
}

// repeatableValue returns the value that one of client-go's flags gets in a suggested command.
func repeatableValue(flag *pflag.Flag) string {
	value := flag.Value.String()
	switch flag.Name {
	case clientcmd.FlagBearerToken, clientcmd.FlagPassword:
		// The server rejects this placeholder. Without the flag, the command would fall back to the
		// credentials of the current context, and send those to a server that they may not be meant for.
		return "YOUR_" + strings.ToUpper(flag.Name)
	case clientcmd.FlagAPIServer, clientcmd.FlagProxyURL:
		return cluster.WithoutCredentials(value)
	case clientcmd.FlagCAFile, clientcmd.FlagCertFile, clientcmd.FlagKeyFile:
		return filepath.ToSlash(value)
	}
	return value
}

// formatFlag returns " --name=value" with the value quoted for a shell, or "" if the value is empty.
func formatFlag(name, value string) string {
	if value == "" {
		return ""
	}
	return " --" + name + "=" + hint.Word(value)
}

// simpleCommand matches the text between two operators of the shell, such as a pipe or a
// redirection. An operator that is quoted or escaped does not end the match.
var simpleCommand = regexp.MustCompile(`(?:'[^']*'|"[^"]*"|\\.|[^|&;>])+`)

// addTo adds the flags to each call of kubectl or the plugin in a command line.
func (f connectionFlags) addTo(line string) string {
	return simpleCommand.ReplaceAllStringFunc(line, func(part string) string {
		// The flags go directly after the command, before the space that precedes the next operator.
		command := strings.TrimSpace(part)
		switch {
		case strings.HasPrefix(command, hint.PluginName+" "):
			return strings.Replace(part, command, command+f.plugin, 1)
		case strings.HasPrefix(command, "kubectl "):
			return strings.Replace(part, command, command+f.kubectl, 1)
		}
		return part
	})
}

// addToMarked adds the flags to each command of ours in a text, and leaves all else as it is.
func (f connectionFlags) addToMarked(text string) string {
	var completed strings.Builder
	for _, part := range splitAtAdvice(text) {
		completed.WriteString(part.prose)
		if part.command != "" {
			completed.WriteString("`" + f.addTo(part.command) + "`")
		}
	}
	return completed.String()
}

// CommandLine is a field of an answer that consists of one shell command. Like a marked command in a
// sentence, it gets the user's connection flags when it is printed.
type CommandLine string

// CommandLineOf returns the field for a command. It is empty for the zero Line.
func CommandLineOf(line hint.Line) CommandLine {
	return CommandLine(hint.Bare(line))
}

// commandLineTag begins a marshaled CommandLine: the opening quote, and an escaped slash. That escape
// is valid JSON, but the encoder itself never writes it, so no other string begins with it.
const commandLineTag = `"\/`

// MarshalJSON tags the string, so that completeCommandsInJSON recognizes it.
func (c CommandLine) MarshalJSON() ([]byte, error) {
	quoted, err := json.Marshal(string(c))
	return bytes.Replace(quoted, []byte(`"`), []byte(commandLineTag), 1), err
}

// jsonString matches a string in JSON, with its quotes.
var jsonString = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)

// completeCommandsInJSON adds the connection flags to the commands in a marshaled answer. It edits
// the text instead of decoding the whole answer, which keeps the order of the fields.
func (p *Page) completeCommandsInJSON(data []byte) []byte {
	return jsonString.ReplaceAllFunc(data, func(quoted []byte) []byte {
		isCommandLine := bytes.HasPrefix(quoted, []byte(commandLineTag))
		mayHaveMarkedCommand := bytes.ContainsRune(quoted, '`')
		if !isCommandLine && !mayHaveMarkedCommand {
			return quoted
		}

		var text string
		_ = json.Unmarshal(quoted, &text) // This cannot fail, because the encoder has just written it.
		if isCommandLine {
			withoutTag := text[1:] // The tag has been decoded to a slash.
			text = p.Command(CommandLine(withoutTag))
		} else {
			text = p.connection.addToMarked(text)
		}

		completed, _ := json.Marshal(text) // Every string can be marshaled.
		return completed
	})
}
