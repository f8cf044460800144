package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
)

// evictFromPageCache makes the kernel read a program from the disk again. How much of an executable
// is resident depends on how its pages got into the cache, so two copies of one binary can otherwise
// differ by 8 MiB.
func evictFromPageCache(ctx context.Context, program string) error {
	file, err := os.Open(program)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := file.Sync(); err != nil { // Dirty pages would stay in the cache.
		return err
	}

	if out, err := exec.CommandContext(ctx, "dd", "if="+program, "iflag=nocache", "count=0").CombinedOutput(); err != nil {
		return fmt.Errorf("evict %s from the page cache: %w: %s", program, err, out)
	}
	return nil
}
