package hint

import (
	"regexp"
	"strings"
)

var (
	// plainJSON matches compact JSON whose strings need no escapes, either in YAML's single quotes or
	// in the double quotes of any shell.
	plainJSON = regexp.MustCompile(`^(?:"[\w./~-]*"|null|[][{}:,])+$`)
	// opAndPath and fieldName match the strings of a patch that the source code spells.
	opAndPath = regexp.MustCompile(`"(op|path)":"([^"]*)"`)
	fieldName = regexp.MustCompile(`"(\w+)":`)
)

// AddJSONPatch returns a kubectl patch command with the operations, given as compact JSON, at its end.
//
// cmd and Windows PowerShell drop the double quotes of JSON, so the patch is spelled as YAML, which
// kubectl accepts too. Its values stay quoted, or YAML would take a name such as "no" or "007" for a
// boolean or a number. A patch with unusual characters remains JSON, and needs a POSIX shell.
func (l Line) AddJSONPatch(patch string) Line {
	const flags = " --type=json -p "
	if !plainJSON.MatchString(patch) {
		return l.AddValue(flags, patch)
	}

	patch = opAndPath.ReplaceAllString(patch, "$1: $2")
	patch = fieldName.ReplaceAllString(patch, "$1: ")
	patch = strings.NewReplacer(`"`, "'", ",", ", ").Replace(patch)
	return Line{text: l.text + flags + `"` + patch + `"`}
}
