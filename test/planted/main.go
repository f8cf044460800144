package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "planted:", err)
		os.Exit(1)
	}
}

func run(chosen []string) error {
	dir, err := os.MkdirTemp("", "planted-")
	if err != nil {
		return err
	}
	b := build{dir}
	fmt.Println("The logs of the tests are in", dir)
	defer os.RemoveAll(b.programs())
	faults, err := b.plant()
	if err != nil {
		return fmt.Errorf("cannot plant the faults: %w", err)
	}
	if faults, err = choose(faults, chosen); err != nil {
		return err
	}

	var problems []error
	catchers := map[string][]string{} // by package
	for _, f := range faults {
		pkg, test, err := b.firstCatcher(f)
		switch {
		case err != nil:
			return fmt.Errorf("%s: %w", f.name, err)
		case test == "":
			fmt.Printf("MISSED  %s\n", f.name)
			problems = append(problems, fmt.Errorf("all tests miss %s", f.name))
		default:
			fmt.Printf("caught  %-24s %s %s\n", f.name, pkg, test)
			catchers[pkg] = append(catchers[pkg], test)
		}
	}
	return errors.Join(append(problems, b.checkInnocent(catchers))...)
}

// choose returns the faults with these names, or all if there are none.
func choose(all []fault, names []string) ([]fault, error) {
	if len(names) == 0 {
		return all, nil
	}
	var chosen []fault
	for _, name := range names {
		i := slices.IndexFunc(all, func(f fault) bool { return f.name == name })
		if i < 0 {
			return nil, fmt.Errorf("no fault %q; there are %v", name, all)
		}
		chosen = append(chosen, all[i])
	}
	return chosen, nil
}
