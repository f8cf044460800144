package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// build is the directory of the overlay, the binary with the faults, and the logs.
type build struct{ dir string }

func (b build) programs() string { return filepath.Join(b.dir, "bin") }
func (b build) binary() string   { return filepath.Join(b.programs(), "csi-provisioner") }
func (b build) overlay() string  { return filepath.Join(b.dir, "overlay.json") }

// plant builds the binary and returns its faults.
func (b build) plant() ([]fault, error) {
	sources, err := faultySources()
	if err != nil {
		return nil, err
	}
	if err := b.write(sources); err != nil {
		return nil, err
	}
	compile := exec.Command("hack/go.sh", "build", "-overlay="+b.overlay(), "-ldflags=-s -w", "-o", b.binary(), "./cmd/csi-provisioner")
	if out, err := compile.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("%w\n%s", err, out)
	}

	list := exec.Command(b.binary(), "--version") // It ends before it looks at its arguments.
	list.Env = append(os.Environ(), faultVariable+"="+listGuards)
	out, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("list the guards: %w", err)
	}
	if !regexp.MustCompile(`^(\w+\n)+$`).Match(out) {
		return nil, fmt.Errorf("the build does not list its guards, and says %q", out)
	}
	faults := slices.Clone(otherFaults)
	for _, f := range slices.Concat(coreFaults, pluginFaults, proofFaults) {
		faults = append(faults, fault{name: f.name, suites: []suite{f.catcher}})
	}
	for name := range strings.FieldsSeq(string(out)) {
		faults = append(faults, guardOff(name))
	}
	return faults, nil
}

// faultySources returns the files that have faults.
func faultySources() (overlay, error) {
	sources := overlay{}
	for pkg, text := range additions {
		sources[filepath.Join(pkg, "planted_guards.go")] = text
	}
	for _, f := range otherFaults {
		for _, s := range f.shortcuts {
			if err := sources.insert(f.name, s); err != nil {
				return nil, fmt.Errorf("%s: %w", f.name, err)
			}
		}
	}
	for _, f := range slices.Concat(coreFaults, pluginFaults, proofFaults) {
		if err := sources.edit(f); err != nil {
			return nil, fmt.Errorf("%s: %w", f.name, err)
		}
	}
	return sources, nil
}

// write saves the sources in the form of go's flag -overlay.
func (b build) write(sources overlay) error {
	replace := map[string]string{}
	for i, path := range slices.Sorted(maps.Keys(sources)) {
		replace[path] = filepath.Join(b.dir, fmt.Sprint(i, "-", filepath.Base(path)))
		if err := os.WriteFile(replace[path], []byte(sources[path]), 0o600); err != nil {
			return err
		}
	}
	text, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return err
	}
	return os.WriteFile(b.overlay(), text, 0o600)
}

// overlay has the texts of the files that differ from the repository, by path.
type overlay map[string]string

// insert puts the shortcut at the start of its function, of which the package must have exactly one.
func (o overlay) insert(name string, s shortcut) error {
	files, err := filepath.Glob(filepath.Join(s.pkg, "*.go"))
	if err != nil {
		return err
	}
	// In formatted code, the body opens at the first brace that ends a line.
	head := regexp.MustCompile(`(?ms)^func (\([^)]*\) )?` + s.function + `\(.*?\{$`)
	found := 0
	for _, file := range files {
		text, err := o.read(file)
		if err != nil {
			return err
		}
		at := head.FindStringIndex(text)
		if at == nil || strings.HasSuffix(file, "_test.go") {
			continue
		}
		found++
		o[file] = fmt.Sprintf("%s\nif plantedFault == %q { return %s };%s", text[:at[1]], name, s.result, text[at[1]:])
	}
	if found != 1 {
		return fmt.Errorf("%s has %d functions %s, want one: bring test/planted/faults.go up to date", s.pkg, found, s.function)
	}
	o.declareFault(s.pkg)
	return nil
}

// edit puts the fault's code in place of its anchor, which the file must have exactly once.
func (o overlay) edit(f coreFault) error {
	text, err := o.read(f.file)
	if err != nil {
		return err
	}
	if found := strings.Count(text, f.anchor); found != 1 {
		return fmt.Errorf("%s has %q %d times, want once: bring the fault in test/planted up to date", f.file, f.anchor, found)
	}
	code := strings.NewReplacer("$ON", fmt.Sprintf("(plantedFault == %q)", f.name), "$ANCHOR", f.anchor).Replace(f.code)
	o[f.file] = strings.Replace(text, f.anchor, code, 1)
	o.declareFault(filepath.Dir(f.file))
	return nil
}

// declareFault gives the package the variable with the name of the fault that is on.
func (o overlay) declareFault(pkg string) {
	o[filepath.Join(pkg, "planted.go")] = fmt.Sprintf("package %s\n\nimport \"os\"\n\nvar plantedFault = os.Getenv(%q)\n", filepath.Base(pkg), faultVariable)
}

func (o overlay) read(file string) (string, error) {
	if text, changed := o[file]; changed {
		return text, nil
	}
	text, err := os.ReadFile(file)
	return string(text), err
}
