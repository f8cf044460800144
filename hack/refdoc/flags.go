package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
)

// flagsPage returns the page of flags: its existing introduction and the flags of the recorded help.
func flagsPage(root string) (string, error) {
	page, err := os.ReadFile(filepath.Join(root, "docs", "reference", "flags.md"))
	help, herr := os.ReadFile(filepath.Join(root, "pkg", "app", "testdata", "help.golden"))
	head, _, found := strings.Cut(string(page), generated)
	if !found {
		err = errors.Join(err, errors.New("the page lacks the line "+strings.TrimSpace(generated)))
	}

	// The help begins with the commands, which have their own page.
	_, usage, _ := strings.Cut(string(help), "\nUsage: ")
	_, flags, found := strings.Cut(usage, "\n\n")
	if !found {
		err = errors.Join(err, errors.New("the help has no flags after its usage"))
	}
	return head + generated + "```text\n" + flags + "```\n", errors.Join(err, herr)
}
