package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc/codes"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// subDirOfClaim are the parameters of a class that names directories after their claims.
var subDirOfClaim = map[string]string{"server": "nas", "share": "/export", "subDir": "${pvc.metadata.name}"}

// playDirectory starts the program with deletions due that all have one directory, as the NFS driver describes it.
func playDirectory(ctx context.Context, s *stage, size int) error {
	if err := parallel(size, func(i int) error {
		gone := claim(claimName(i), className)
		gone.Namespace, gone.UID = namespace, types.UID(gone.Name)
		pv := ownPV(fixture.PV("pvc-" + gone.Name).BoundTo(gone).Handle("nas#export#common#" + gone.Name))
		pv.Spec.CSI.VolumeAttributes = map[string]string{"server": "nas", "share": "/export", "subDir": "common"}
		_, err := s.cluster.Client().CoreV1().PersistentVolumes().Create(ctx, pv, metav1.CreateOptions{})
		return err
	}); err != nil {
		return err
	}
	return s.workOffBacklog(ctx, size, highLimits...)
}

// reusing is the name of the class with subDirOfClaim.
const reusing = "reusing"

func (s *stage) createReusingClass(ctx context.Context) error {
	class := fixture.Class(reusing).Provisioner(driverName).Parameters(subDirOfClaim)
	if _, err := s.cluster.Client().StorageV1().StorageClasses().Create(ctx, class.Obj(), metav1.CreateOptions{}); err != nil {
		return fmt.Errorf("create the class: %w", err)
	}
	return nil
}

// playLimitedBursts compares a burst in a class that reuses directories with one in a plain class,
// at the default rate limit of external-provisioner.
func playLimitedBursts(ctx context.Context, s *stage, size int) error {
	if err := s.warmUpLimited(ctx); err != nil {
		return err
	}
	return s.compareClasses(ctx, size, 0)
}

// playFailingDeletions compares single claims of those two classes while so many deletions fail.
func playFailingDeletions(ctx context.Context, s *stage, size int) error {
	const deleteVolume = "DeleteVolume"
	if err := s.warmUpLimited(ctx); err != nil {
		return err
	}

	s.driver.Add(memdriver.Fail(deleteVolume, codes.Internal, 0))
	if err := parallel(size, func(i int) error { return s.createReleased(ctx, i) }); err != nil {
		return err
	}
	if _, err := s.driver.WaitStarted(ctx, deleteVolume, size/10); err != nil {
		return fmt.Errorf("wait for failing deletions: %w", err)
	}
	return s.compareClasses(ctx, 5, time.Second)
}

func (s *stage) warmUpLimited(ctx context.Context) error {
	if err := s.createReusingClass(ctx); err != nil {
		return err
	}
	return s.warmUp(ctx, "--extra-create-metadata", "--kube-api-qps=5", "--kube-api-burst=10")
}

// compareClasses notes the longest wait of that many claims in the plain class, and then in the reusing one.
func (s *stage) compareClasses(ctx context.Context, claims int, interval time.Duration) error {
	last := map[string]float64{}
	for _, class := range []string{className, reusing} {
		time.Sleep(2 * time.Second) // Each burst starts with all ten tokens of the rate limiter.
		t := &tenant{namespace: "burst-" + class, class: class, claims: claims, interval: interval}
		if err := s.submit(ctx, t); err != nil {
			return err
		}
		waits, err := s.waitsOf(ctx, t)
		if err != nil {
			return err
		}
		last[class] = slices.Max(waits).Seconds()
	}

	s.note("longest wait without subDir, s", last[className])
	s.note("longest wait with subDir, s", last[reusing])
	s.note("ratio of the two", last[reusing]/last[className])
	return nil
}

// playReuse compares the CPU time of a create in a class that reuses directories with that in a plain one, beside
// many volumes. The classes take turns.
func playReuse(ctx context.Context, s *stage, size int) error {
	const turns, claims = 2, 150
	if err := s.createReusingClass(ctx); err != nil {
		return err
	}
	if err := s.growOwn(ctx, size); err != nil {
		return err
	}
	if err := s.warmUp(ctx, append([]string{"--extra-create-metadata"}, highLimits...)...); err != nil {
		return err
	}
	spent := map[string]time.Duration{}
	for turn := range turns {
		for _, name := range []string{className, reusing} {
			cpu, err := s.cpuToServe(ctx, &tenant{namespace: name + "-" + strconv.Itoa(turn), class: name, claims: claims})
			if err != nil {
				return err
			}
			spent[name] += cpu
		}
	}
	s.note("CPU per plain create, ms", 1000*spent[className].Seconds()/(turns*claims))
	s.note("CPU per reusing create, ms", 1000*spent[reusing].Seconds()/(turns*claims))
	return nil
}

// cpuToServe returns the CPU time that the program takes for the claims, from idle to idle.
func (s *stage) cpuToServe(ctx context.Context, t *tenant) (time.Duration, error) {
	before, err := s.program.quiet(ctx, s.world)
	if err != nil {
		return 0, err
	}
	if err := s.submit(ctx, t); err != nil {
		return 0, err
	}
	if _, err := s.waitsOf(ctx, t); err != nil {
		return 0, err
	}
	after, err := s.program.quiet(ctx, s.world)
	return after.cpu - before.cpu, err
}
