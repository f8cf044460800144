package hint

import (
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"
)

// Line is a shell command in which nobody but this program decides what runs. The zero value stands
// for no command.
type Line struct {
	text string
}

// constant is a part of a command as the source code spells it. Other packages can't name the type,
// so the compiler accepts only their constants for it, and no text that was read from an object.
type constant string

// InvalidName takes the place of a name that no object can have, so that the command fails. Quoting
// that name would not be enough, because it could be a flag such as --all.
const InvalidName = "INVALID_NAME"

// placeholders stand for names that the user has to fill in.
var placeholders = []string{"NAMESPACE", "CLAIM", "VOLUME"}

// Spell returns a command. Each %s in the format stands for a placeholder, or for the name of a
// Kubernetes object, a namespace or a container.
func Spell(format constant, names ...string) Line {
	return Line{}.Add(format, names...)
}

// Add returns the command with more text at its end. Its parameters are those of Spell.
func (l Line) Add(format constant, names ...string) Line {
	checked := make([]any, len(names))
	for i, name := range names {
		checked[i] = InvalidName
		if IsName(name) || slices.Contains(placeholders, name) {
			checked[i] = name
		}
	}
	return Line{text: l.text + fmt.Sprintf(string(format), checked...)}
}

// AddEach is like calling Add for each of the names, of which there may be thousands.
func (l Line) AddEach(format constant, names []string) Line {
	return l.Add(constant(strings.Repeat(string(format), len(names))), names...)
}

// AddValue returns the command with a flag and its value at the end. The value can be any text, and
// is quoted for the shell. flag includes what separates the two, as in " --driver=".
func (l Line) AddValue(flag constant, value string) Line {
	return Line{text: l.text + string(flag) + Word(value)}
}

// Or returns a command that runs the other one if this one fails.
func (l Line) Or(other Line) Line {
	return Line{text: l.text + " || " + other.text}
}

// IsZero reports whether the Line stands for no command.
func (l Line) IsZero() bool {
	return l.text == ""
}

// IsName reports whether the text is a DNS subdomain, as the name of each object that our commands
// refer to must be. The API server doesn't check that in most references to another object.
func IsName(text string) bool {
	return len(text) <= validation.DNS1123SubdomainMaxLength && len(validation.IsDNS1123Subdomain(text)) == 0
}
