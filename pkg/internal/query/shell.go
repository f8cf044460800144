package query

import (
	"bytes"
	"encoding/json"
	"regexp"
	"strings"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
)

// connectionFlags are the flags, each after a blank, with which a printed command reaches the cluster as this one does.
// The plugin and kubectl have different names for the flag with the server's URL.
type connectionFlags struct{ plugin, kubectl string }

// givenConnection returns the connection flags that the user gave.
func (o *Base) givenConnection() connectionFlags {
	if o.Options == nil {
		return connectionFlags{}
	}
	if o.BesideSidecar { // The options now include the sidecar's own flags.
		return o.beforeAdoption
	}
	flag := func(name, value string) string {
		if value == "" {
			return ""
		}
		return " --" + name + "=" + hint.Word(value)
	}
	c := o.Connection
	flags := []string{flag("kubeconfig", c.Kubeconfig), flag("context", c.Context), flag("as", c.As)}
	for _, group := range o.AsGroups {
		flags = append(flags, flag("as-group", group))
	}
	if o.RequestTimeout != 0 {
		flags = append(flags, flag("request-timeout", o.RequestTimeout.String()))
	}
	common, server := strings.Join(flags, ""), urlSecrets.ReplaceAllString(c.Master, "$1")
	return connectionFlags{plugin: common + flag("master", server), kubectl: common + flag("server", server)}
}

// urlSecrets matches the parts of a URL that can hold a password or a token: the user information and the query.
var urlSecrets = regexp.MustCompile(`^(\w+://)?[^/?]*@|\?.*`)

// SameCluster returns the connection flags that the user gave, each after a blank.
//
// Deprecated: Mark the command with package hint. Print then adds these flags.
func (o *Base) SameCluster() string { return o.givenConnection().plugin }

// simpleCommand matches the text between two operators of the shell, such as a pipe or a redirection.
var simpleCommand = regexp.MustCompile(`(?:'[^']*'|"[^"]*"|\\.|[^|&;>])+`)

// addTo adds the flags to each call of kubectl or the plugin in a command line.
func (f connectionFlags) addTo(line string) string {
	return simpleCommand.ReplaceAllStringFunc(line, func(part string) string {
		switch command := strings.TrimSpace(part); {
		case strings.HasPrefix(command, hint.PluginName+" "):
			return strings.Replace(part, command, command+f.plugin, 1)
		case strings.HasPrefix(command, "kubectl "):
			return strings.Replace(part, command, command+f.kubectl, 1)
		}
		return part
	})
}

// addToMarked adds the flags to each marked command in a text.
func (f connectionFlags) addToMarked(text string) string {
	return markedCommand.ReplaceAllStringFunc(text, func(marked string) string {
		command := unmarked(marked)
		return strings.Replace(marked, command, f.addTo(command), 1)
	})
}

// CommandLine is a field of an answer that consists of one shell command. Like a marked command in a sentence, it gets
// the user's connection flags when it is printed.
type CommandLine string

// commandLineTag begins a marshaled CommandLine. It is a valid escape that the encoder itself never writes, so no other
// string begins with it.
const commandLineTag = `"\/`

// MarshalJSON tags the string, so that completeJSON recognizes it.
func (c CommandLine) MarshalJSON() ([]byte, error) {
	quoted, err := json.Marshal(string(c))
	return bytes.Replace(quoted, []byte(`"`), []byte(commandLineTag), 1), err
}

var jsonString = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)

// completeJSON completes the commands in a marshaled answer. It edits the text, which keeps the order of the fields.
func (p *Page) completeJSON(data []byte) []byte {
	return jsonString.ReplaceAllFunc(data, func(quoted []byte) []byte {
		isCommandLine := bytes.HasPrefix(quoted, []byte(commandLineTag))
		if !isCommandLine && !bytes.ContainsRune(quoted, '`') {
			return quoted
		}
		var text string
		_ = json.Unmarshal(quoted, &text) // The encoder has just written it.
		if isCommandLine {
			text = p.Command(CommandLine(text[1:]))
		} else {
			text = p.connection.addToMarked(text)
		}
		quoted, _ = json.Marshal(text) // Every string can be marshaled.
		return quoted
	})
}
