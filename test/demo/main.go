package main

import (
	"flag"
	"fmt"
	"os"

	"github.com/csi-sidecars/external-provisioner/test/node"
	"github.com/csi-sidecars/external-provisioner/test/util/console"
)

func main() {
	var d demo
	flag.BoolVar(&d.onNode, "node", false, "start a node as well, and pods that write to the volume; needs Linux and root")
	down := flag.Bool("node-down", false, "only stop everything that was started with --node on this machine")
	flag.BoolVar(&d.keep, "keep", false, "keep all programs running, with the PVC bound, until Ctrl-C")
	flag.StringVar(&d.binDir, "bin", "bin", "directory that contains csi-provisioner and memdriver")
	flag.Parse()
	d.out = console.New(os.Stdout)
	if *down {
		if err := node.Down(os.Stdout); err != nil {
			fmt.Fprintln(os.Stderr, "demo:", err)
			os.Exit(1)
		}
		return
	}
	if d.onNode {
		os.Exit(node.Main(d.main))
	}
	os.Exit(d.main())
}

// main runs the demo until it ends or is interrupted, and returns the exit code.
func (d *demo) main() int { return console.Main("demo", d.run) }
