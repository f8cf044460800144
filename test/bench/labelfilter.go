package main

import (
	"context"
	"fmt"
	"hash/crc32"
	"math"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
)

// playNodeStart starts the sidecar of one node beside the volumes of the others. All nodes have the args.
func playNodeStart(args ...string) func(context.Context, *stage, int) error {
	return func(ctx context.Context, s *stage, size int) error {
		s.startProgram = func(socket string) (*instance, error) { return s.launch(append(args, "--csi-address="+socket)...) }
		if err := fillFleet(ctx, s.world, size); err != nil {
			return err
		}
		s.driver.Change(func(c *memdriver.Config) { c.Topology = map[string]string{topologyKey: s.segment(0)} })
		if err := s.startUnready(append(args, "--leader-election=false")...); err != nil {
			return err
		}
		if _, err := s.provision(ctx, "next", s.program[0]); err != nil {
			return err
		}
		_, err := s.program.quiet(ctx, s.world)
		return err
	}
}

// moveLabels changes the labels of --node-deployment-pv-label-filter, if pv has them, to those of the node.
func moveLabels(pv *corev1.PersistentVolume, node string) {
	if pv.Labels[wellknown.LabelNodeGroup] != "" {
		pv.Labels[wellknown.LabelManagedBy] = wellknown.ManagedByBase + "-" + node
		pv.Labels[wellknown.LabelNodeGroup] = fmt.Sprintf("%02x", crc32.ChecksumIEEE([]byte(node))&math.MaxUint8)
	}
}
