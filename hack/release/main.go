package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:], os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string, out io.Writer) error {
	r := &release{out: out}
	flags := flag.NewFlagSet("release", flag.ContinueOnError)
	flags.StringVar(&r.checkout, "checkout", ".", "root of the git checkout")
	flags.StringVar(&r.dist, "dist", "dist", "directory for the files of the release")
	flags.StringVar(&r.version, "version", "", "version of the release")
	flags.StringVar(&r.repository, "repository", "", "URL of the GitHub repository that publishes the release")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if !validTag.MatchString(r.version) {
		return fmt.Errorf("VERSION %q cannot be an image tag: use letters, digits, '.', '_' and '-'", r.version)
	}
	switch flags.Arg(0) {
	case "build":
		platforms, err := parsePlatforms(flags.Arg(1))
		if err != nil {
			return err
		}
		return r.build(ctx, platforms)
	case "push":
		return r.push(ctx, flags.Arg(1))
	default:
		return errors.New("usage: release FLAGS build PLATFORMS, or release FLAGS push IMAGE")
	}
}
