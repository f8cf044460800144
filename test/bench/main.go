package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

func main() {
	var b bench
	flag.StringVar(&b.binary, "binary", "bin/csi-provisioner", "the `program` to measure")
	flag.StringVar(&b.against, "against", "", "another `program` to compare with")
	flag.IntVar(&b.rounds, "rounds", 3, "number of measurements of each program, with -against")
	flag.StringVar(&b.out, "out", "bin/bench", "`directory` for load.json and load.svg")
	flag.StringVar(&b.args, "args", "", "additional arguments for the program, separated by spaces")
	flag.Var(&b.claims, "claims", "numbers of claims in an otherwise empty cluster; empty to skip this sweep")
	flag.Var(&b.nodes, "nodes", "numbers of nodes with one topology segment each; empty to skip this sweep")
	flag.Var(&b.foreign, "foreign", "numbers of claims of another driver; empty to skip this sweep")
	flag.Var(&b.own, "own", "numbers of existing volumes of the driver; empty to skip this sweep")
	flag.Var(&b.fleet, "fleet", "numbers of instances with --node-deployment; empty to skip this sweep")
	flag.BoolVar(&b.immediate, "immediate", false, "with -fleet, select no nodes for the claims, so that the instances contend for them")
	flag.BoolVar(&b.defaultLimits, "default-limits", false, "keep the program's default rate limits instead of 1,000 requests per second")
	flag.DurationVar(&b.idle, "idle", 0, "how long to measure the idle program in each case")
	flag.IntVar(&b.each, "n", 200, "number of claims to create in the other sweeps")
	flag.Var(&b.waits, "waits", "`scenarios` to play instead of the sweeps: all, or some of these, with their numbers of claims or volumes:"+scenarios.help())
	flag.Func("scale", "with -waits, `factors` for the numbers of claims and volumes; each scenario is played with each (default 1)", b.setScales)
	flag.Func("objects", "make the existing volumes realistic, like those of a `kind` of driver: "+objectKinds(), b.setObjects)
	flag.DurationVar(&b.outage, "outage", 3*time.Minute, "with -waits, how long an outage of the storage system lasts")
	flag.DurationVar(&b.rtt, "rtt", 0, "round-trip time to add between the program and the API server")
	b.claims, b.nodes, b.foreign = sizes{100, 300, 1000}, sizes{1, 500, 1000, 2000}, sizes{0, 5000, 10_000, 20_000}
	b.scales = []float64{1}
	flag.Parse()
	b.log = os.Stderr

	ctx, release := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := b.run(ctx)
	interrupted := ctx.Err() != nil
	release()
	switch {
	case err == nil:
	case interrupted && errors.Is(err, context.Canceled):
		fmt.Fprintln(os.Stderr, "Interrupted; all that was started has been stopped.")
		os.Exit(130)
	default:
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// sizes is the value of a flag: comma-separated numbers in ascending order.
type sizes []int

// String implements flag.Value.
func (s *sizes) String() string {
	words := make([]string, len(*s))
	for i, n := range *s {
		words[i] = strconv.Itoa(n)
	}
	return strings.Join(words, ",")
}

// Set implements flag.Value.
func (s *sizes) Set(text string) error {
	*s = nil
	if text == "" {
		return nil
	}
	for word := range strings.SplitSeq(text, ",") {
		n, err := strconv.Atoi(word)
		if err != nil || n < 0 {
			return fmt.Errorf("%q is not a size", word)
		}
		if len(*s) > 0 && n <= (*s)[len(*s)-1] {
			return fmt.Errorf("%d does not grow: objects of one size stay for the next", n)
		}
		*s = append(*s, n)
	}
	return nil
}

// run takes all measurements and writes the results.
func (b *bench) run(ctx context.Context) error {
	if err := b.checkFlags(); err != nil {
		return err
	}
	if err := os.MkdirAll(b.out, 0o750); err != nil {
		return err
	}
	if b.against != "" {
		if err := errors.Join(evictFromPageCache(ctx, b.binary), evictFromPageCache(ctx, b.against)); err != nil {
			return err
		}
	}
	rows, err := b.measureAll(ctx)
	if err != nil {
		return err
	}

	r := report{Machine: thisMachine(), Arguments: strings.Fields(b.args), Objects: b.objects, RTT: milliseconds(b.rtt), Rows: rows}
	_, r.Other = filepath.Split(b.against)
	file := filepath.Join(b.out, "load")
	fmt.Printf("%s, round-trip time %s. The results are also in %s.json and %[3]s.svg.\n", r.Machine, b.rtt, file)
	printTables(os.Stdout, rows)
	return r.write(file)
}

// measureAll plays the selected scenarios or, without any, the sweeps.
func (b *bench) measureAll(ctx context.Context) (all []row, _ error) {
	for _, sc := range b.waits {
		rows, err := b.playScales(ctx, sc)
		if err != nil {
			return nil, err
		}
		all = append(all, rows...)
	}
	if len(b.waits) > 0 {
		return all, nil
	}

	for _, s := range b.sweeps() {
		rows, err := b.sweep(ctx, s)
		if err != nil {
			return nil, err
		}
		all = append(all, rows...)
	}
	return all, nil
}

func (b *bench) checkFlags() error {
	if _, err := os.Stat(b.binary); err != nil {
		return fmt.Errorf("the program to measure: %w", err)
	}
	if b.against != "" {
		if _, err := os.Stat(b.against); err != nil {
			return fmt.Errorf("-against, the program to compare with: %w", err)
		}
		if b.rounds < 1 {
			return fmt.Errorf("-rounds must be above zero, is %d", b.rounds)
		}
	}
	if b.each < 1 || slices.Contains(b.claims, 0) {
		return errors.New("-n and -claims need at least one claim")
	}
	if slices.Contains(b.fleet, 0) {
		return errors.New("-fleet needs at least one instance")
	}
	return nil
}
