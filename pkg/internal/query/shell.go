package query

import (
	"regexp"
	"strings"
)

var plainWord = regexp.MustCompile(`^[\w@%+=:,./-]+$`)

// Quote returns text as one word of a shell command.
func Quote(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// SameCluster returns the flags, each after a blank, with which a printed command reaches the cluster as this one does.
// kubectl has them too.
func (o *Base) SameCluster() string {
	var flags strings.Builder
	c := o.Connection
	for _, flag := range [][2]string{{"kubeconfig", c.Kubeconfig}, {"context", c.Context}, {"as", c.As}} {
		if flag[1] != "" {
			flags.WriteString(" --" + flag[0] + "=" + Quote(flag[1]))
		}
	}
	return flags.String()
}
