package main

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"

	"github.com/csi-sidecars/external-provisioner/hack/testsource"
)

// suite is a package with those of its tests that are to be repeated.
type suite struct {
	dir   string // relative to the root of the repository
	tests []string
}

// repository reads the test files of a git checkout.
type repository struct{ root, goTool string }

// needsNode is never repeated: its tests need root, and the only kubelet of the machine. `make test-node` runs them.
const needsNode = "test/node"

// suites returns the tests of the packages that differ from those at the revision since; all if that is empty. The
// working tree counts, with its untracked files.
func (r repository) suites(since string, patterns []string) ([]suite, error) {
	var earlier map[string]testsource.Declarations
	if since != "" {
		var err error
		if earlier, err = r.declarationsAt(since); err != nil {
			return nil, err
		}
	}
	// go list leaves out the files that a build tag excludes.
	const format = "{{slice .ImportPath (len .Module.Path)}}/ {{join .TestGoFiles ` `}} {{join .XTestGoFiles ` `}}"
	packages, err := r.output(r.goTool, append([]string{"list", "-f", format}, patterns...)...)
	if err != nil {
		return nil, err
	}
	var suites []suite
	for line := range strings.Lines(packages) {
		fields := strings.Fields(line)
		dir := path.Clean("." + fields[0])
		if dir == needsNode {
			continue
		}
		current, err := r.declarationsIn(dir, fields[1:])
		if err != nil {
			return nil, err
		}
		if tests := changedTests(earlier[dir], current); len(tests) > 0 {
			suites = append(suites, suite{dir, tests})
		}
	}
	return suites, nil
}

// declarationsIn reads files of a directory of the working tree.
func (r repository) declarationsIn(dir string, files []string) (testsource.Declarations, error) {
	all := testsource.Declarations{}
	for _, file := range files {
		source, err := os.ReadFile(filepath.Join(r.root, dir, file))
		if err != nil {
			return nil, err
		}
		if err := all.Add(path.Join(dir, file), string(source)); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// declarationsAt reads the test files of a revision, and returns their declarations by directory.
func (r repository) declarationsAt(revision string) (map[string]testsource.Declarations, error) {
	files, err := r.output("git", "ls-tree", "-r", "-z", "--name-only", "--end-of-options", revision)
	if err != nil {
		return nil, fmt.Errorf("SINCE must be a revision that this clone has: %w", err)
	}
	byDir := map[string]testsource.Declarations{}
	for file := range strings.SplitSeq(files, "\x00") {
		if !strings.HasSuffix(file, "_test.go") {
			continue
		}
		source, err := r.output("git", "show", revision+":"+file)
		if err != nil {
			return nil, err
		}
		dir := path.Dir(file)
		if byDir[dir] == nil {
			byDir[dir] = testsource.Declarations{}
		}
		_ = byDir[dir].Add(file, source) // If the file could not be parsed then, all that it has today counts as changed.
	}
	return byDir, nil
}

func (r repository) output(program string, args ...string) (string, error) {
	var stderr bytes.Buffer
	command := exec.Command(program, args...)
	command.Dir, command.Stderr = r.root, &stderr
	out, err := command.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", program, args[0], err, bytes.TrimSpace(stderr.Bytes()))
	}
	return string(out), nil
}
