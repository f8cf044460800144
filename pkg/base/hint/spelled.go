package hint

import (
	"sync"

	"k8s.io/apimachinery/pkg/util/sets"
)

// spelled has the commands that this process has put into messages.
var spelled struct {
	sync.Mutex
	// commands is nil until Remember is called.
	commands sets.Set[string]
}

// Remember makes the process remember each command that it spells from now on. The plugin calls it
// before it reads anything. The sidecar doesn't, because its set would grow forever.
func Remember() {
	spelled.Lock()
	defer spelled.Unlock()

	if spelled.commands == nil {
		spelled.commands = sets.New[string]()
	}
}

// Bare returns the text of a command without the marks of Command, for a field that has nothing else.
func Bare(line Line) string {
	Trust(line)
	return line.text
}

// Trust counts commands as spelled by this process, without putting them into a message. They then
// remain advice in a quoted event, so they must be harmless if that event is forged.
func Trust(lines ...Line) {
	spelled.Lock()
	defer spelled.Unlock()

	if spelled.commands == nil {
		return
	}
	for _, line := range lines {
		spelled.commands.Insert(line.text)
	}
}

// IsSpelled reports whether this process has spelled the command since Remember was called.
func IsSpelled(command string) bool {
	spelled.Lock()
	defer spelled.Unlock()

	return spelled.commands.Has(command)
}
