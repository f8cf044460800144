package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

// scenario is a situation in which users wait for their volumes.
type scenario struct {
	name  string
	size  int // claims, volumes or seconds, before -scale
	play  func(ctx context.Context, s *stage, size int) error
	plane cluster.Options
	// large, if set, replaces play and plane. All rounds then share one control plane.
	large *largeCluster
	// axis, if set, replaces the name below its plot.
	axis string
	// situation is its line in the help.
	situation string
}

var scenarios = selection{
	{name: "single", size: 20, play: playSingle, situation: "The claims come one at a time."},
	{name: "burst", size: 300, play: playBurst, situation: "The claims come at once."},
	{name: "burst-nfs", size: 60, play: playLimitedBursts, situation: "At 5 requests a second, the claims come at once in a plain class, and then in one with subDir."},
	{name: "failing-deletions", size: 300, play: playFailingDeletions, situation: "The same with single claims, while the deletions fail."},
	{name: "hung", size: 300, play: playHung, situation: "A healthy class is served beside claims whose calls hang."},
	{name: "neighbor", size: 600, play: playNeighbor, situation: "Another namespace is served beside the claims, and a volume takes 5 s."},
	{
		name: "outage", size: 1500, play: playOutage(codes.Internal, nil), plane: noBinder,
		situation: "On 40 nodes, the claims fail with the code Internal for the time of -outage. New claims come meanwhile.",
	},
	{name: "unavailable", size: 1500, play: playOutage(codes.Unavailable, nil), plane: noBinder, situation: "The same, with the code Unavailable."},
	{name: "outage-nfs", size: 1500, play: playOutage(codes.Internal, subDirOfClaim), plane: noBinder, situation: "The same as outage, in a class with subDir."},
	{
		name: "unavailable-nfs", size: 1500, play: playOutage(codes.Unavailable, subDirOfClaim), plane: noBinder,
		situation: "The same as unavailable, in a class with subDir.",
	},
	{name: "api-down", size: 70, play: playAPIDown(true), situation: "The API server is down for that many seconds. The time counts from its return."},
	{name: "api-down-alone", size: 70, play: playAPIDown(false), situation: "The same, without leader election."},
	{name: "api-starting", size: 70, play: playAPIStarting(true), situation: "All requests get a 503 with a Status object for that many seconds."},
	{name: "api-starting-alone", size: 70, play: playAPIStarting(false), situation: "The same, without leader election."},
	{name: "throttled", size: 60, play: playThrottled, situation: "All requests get the response 429 for that many seconds."},
	{name: "backlog", size: 200, play: playBacklog, situation: "The sidecar starts with deletions due, among 25 times as many volumes."},
	{name: "late-deletions", size: 300, play: playLateDeletions, situation: "The volumes are detached at once, ten seconds after their release."},
	{name: "directory", size: 1000, play: playDirectory, situation: "It starts with deletions due in one directory."},
	{name: "reuse", size: 50_000, play: playReuse, situation: "Beside the volumes, a class that reuses directories takes turns with a plain one."},
	{
		name: "rebind", size: 300, play: playRebind, plane: defaultBinder,
		situation: "The claims are created again in a class that rebinds. kube-controller-manager has its default rate limit.",
	},
	{name: "attached", size: 10_000, play: playAttached, situation: "The sidecar starts with attached volumes."},
	{name: "node-start", size: 5000, play: playNodeStart(), situation: "The sidecar of one node starts beside the volumes of other nodes."},
	{name: "node-start-filter", size: 5000, play: playNodeStart("--node-deployment-pv-label-filter"), situation: "The same, with the label filter."},
	{
		name: "large", size: 50_000, large: &largeCluster{fill: fillCentral, phases: allPhases}, axis: "volumes, with a central sidecar",
		situation: "Beside attached volumes, nodes and snapshots, the sidecar starts, connections are refused for 2 s, " +
			"the API server restarts, and the sidecar starts again with deletions due.",
	},
	{
		name: "large-node", size: 50_000, large: &largeCluster{fill: fillFleet, phases: allPhases}, axis: "volumes, with a sidecar on each node",
		situation: "The same for one instance of a node deployment. The volumes are spread over up to 5,000 nodes.",
	},
	{name: "large-pending", size: 10_000, large: &largeCluster{fill: fillPending, phases: allPhases}, situation: "The same phases, beside claims whose calls fail."},
	{
		name: "large-node-released", size: 20_000, large: &largeCluster{fill: fillFleetReleased, phases: allPhases},
		situation: "The same as large-node, with Released volumes that their nodes haven't deleted.",
	},
	{
		name: "large-node-pending", size: 10_000, large: &largeCluster{fill: fillFleetPending, phases: allPhases},
		situation: "The same as large-node, beside Pending claims that are spread over the nodes.",
	},
	{
		name: "large-node-rebind", size: 50_000, large: &largeCluster{fill: fillFleetRebinding, phases: withoutDeletion},
		situation: "The same as large-node, in a class that rebinds, and so without the deletions.",
	},
	{name: "large-start", size: 30_000, large: &largeCluster{fill: fillFleet, phases: onlyStart}, situation: "Only the start of large-node."},
	{name: "large-central-start", size: 50_000, large: &largeCluster{fill: fillCentral, phases: onlyStart}, situation: "Only the start of large, which has leader election."},
	{name: "snapshots", size: 20_000, large: &largeCluster{fill: fillSnapshots, phases: onlyStart}, situation: "The sidecar starts, and sweeps the snapshots once."},
	{
		name: "slow-etcd", size: 300, play: playSlowEtcd, plane: smallPlane,
		situation: "The claims come while etcd answers 1.2 s late. The API server has a quarter of its default seats, " +
			"and the sidecar shares them with the leader elections of kube-system.",
	},
	{name: "slow-start", size: 300, play: playSlowStart, plane: smallPlane, situation: "The same, but the sidecar starts while etcd is slow."},
}

const createVolume = "CreateVolume"

// playSingle creates claims far enough apart not to meet.
func playSingle(ctx context.Context, s *stage, size int) error {
	if err := s.warmUp(ctx); err != nil {
		return err
	}
	return s.measure(ctx, &tenant{namespace: namespace, class: className, claims: size, interval: time.Second / 2})
}

// playBurst creates all claims at once. The rate limit is raised, or it would be all that is measured.
func playBurst(ctx context.Context, s *stage, size int) error {
	if err := s.warmUp(ctx, highLimits...); err != nil {
		return err
	}
	if err := s.measure(ctx, crowdOf(size)); err != nil {
		return err
	}
	return s.awaitEvents(ctx)
}

// playHung measures a healthy class after the first calls for another one have run into their deadline.
func playHung(ctx context.Context, s *stage, size int) error {
	hang := memdriver.Hang(createVolume, 0)
	hang.When = func(c memdriver.Call) bool { return len(c.Create().GetParameters()) == 0 }
	if err := s.confront(ctx, hang, crowdOf(size)); err != nil {
		return err
	}
	if err := sleep(ctx, 15*time.Second); err != nil {
		return err
	}
	return s.measure(ctx, bystander(secondClass))
}

// playNeighbor measures a namespace while another one keeps all workers busy.
func playNeighbor(ctx context.Context, s *stage, size int) error {
	crowd := crowdOf(size)
	if err := s.confront(ctx, memdriver.Slow(createVolume, 5*time.Second), crowd); err != nil {
		return err
	}
	if err := s.measure(ctx, bystander(className)); err != nil {
		return err
	}
	waits, err := s.waitsOf(ctx, crowd)
	if err != nil {
		return err
	}
	s.note("longest wait of the crowd, s", slices.Max(waits).Seconds())
	return nil
}

// playBacklog starts the program with deletions due, among 25 times as many other volumes.
func playBacklog(ctx context.Context, s *stage, size int) error {
	if err := parallel(25*size, func(i int) error { return s.createAvailable(ctx, i) }); err != nil {
		return err
	}
	if err := parallel(size, func(i int) error { return s.createReleased(ctx, i) }); err != nil {
		return err
	}
	return s.workOffBacklog(ctx, size)
}

// workOffBacklog starts the program when so many PersistentVolumes are released, and measures until they are gone.
func (s *stage) workOffBacklog(ctx context.Context, size int, args ...string) error {
	if err := s.watcher.wait(ctx, func(v volumes) bool { return v.released == size }); err != nil {
		return fmt.Errorf("wait until %d PersistentVolumes are released: %w", size, err)
	}
	go s.heartbeat(ctx)
	started := time.Now()
	if err := s.start(ctx, args...); err != nil {
		return err
	}
	if err := s.watcher.wait(ctx, func(v volumes) bool { return len(v.saved) == 0 }); err != nil {
		return fmt.Errorf("wait until %d PersistentVolumes are gone: %w", size, err)
	}
	s.note("all deleted after, s", time.Since(started).Seconds())
	return nil
}

// playLateDeletions measures deletions that come long after their release. A running sidecar must then
// show that its caches are recent. The time counts from the first detachment.
func playLateDeletions(ctx context.Context, s *stage, size int) error {
	if err := s.warmUp(ctx, highLimits...); err != nil {
		return err
	}
	go s.heartbeat(ctx)
	attachments := s.cluster.Client().StorageV1().VolumeAttachments()
	if err := parallel(size, func(i int) error {
		_, err := attachments.Create(ctx, &storagev1.VolumeAttachment{Name: claimName(i), Spec: storagev1.VolumeAttachmentSpec{
			Attacher: driverName, NodeName: nodeName(0),
			Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: new("pvc-" + claimName(i))},
		}}, metav1.CreateOptions{})
		return err
	}); err != nil {
		return err
	}
	if err := errors.Join(sleep(ctx, time.Second), parallel(size, func(i int) error { return s.createReleased(ctx, i) })); err != nil {
		return err
	}
	if err := s.watcher.wait(ctx, func(v volumes) bool { return v.released == size }); err != nil {
		return fmt.Errorf("wait until %d PersistentVolumes are released: %w", size, err)
	}
	if err := sleep(ctx, 10*time.Second); err != nil {
		return err
	}
	if calls := s.driver.Calls("DeleteVolume"); len(calls) > 0 {
		return fmt.Errorf("%d volumes were deleted while they were attached", len(calls))
	}

	began, before := time.Now(), s.proxy.snapshot()
	if err := parallel(size, func(i int) error { return attachments.Delete(ctx, claimName(i), metav1.DeleteOptions{}) }); err != nil {
		return err
	}
	if err := s.watcher.wait(ctx, func(v volumes) bool { return v.released == 0 }); err != nil {
		return fmt.Errorf("wait until %d PersistentVolumes are gone: %w", size, err)
	}
	s.note("all deleted after, s", time.Since(began).Seconds())
	s.noteTraffic(since(before, s.proxy.snapshot()), float64(size))
	return nil
}

// playAttached starts the program among volumes that are in use.
func playAttached(ctx context.Context, s *stage, size int) error {
	if err := s.growOwn(ctx, size); err != nil {
		return err
	}
	started := time.Now()
	err := s.warmUp(ctx)
	s.note("first volume after, s", time.Since(started).Seconds())
	return err
}

func crowdOf(claims int) *tenant {
	return &tenant{namespace: namespace, class: className, claims: claims}
}

func bystander(class string) *tenant {
	return &tenant{namespace: "bystander", class: class, claims: 10, interval: time.Second}
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
