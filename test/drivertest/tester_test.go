package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"k8s.io/apimachinery/pkg/util/rand"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/console"
	"github.com/csi-sidecars/external-provisioner/test/util/csiproxy"
)

func TestMain(m *testing.M) { os.Exit(cluster.Main(m, cluster.Options{})) }

const (
	root = "../.."
	// quick shortens the delay of deletions after a kill.
	quick = "--timeout=1s"

	plainClass = `apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: NAME, resourceVersion: "7"}
provisioner: NAME
`
	zoneB     = "allowedTopologies: [{matchLabelExpressions: [{key: zone, values: [b]}]}]\n"
	fullClass = plainClass + `reclaimPolicy: Retain
volumeBindingMode: WaitForFirstConsumer
parameters:
  csi.storage.k8s.io/provisioner-secret-name: login
  csi.storage.k8s.io/provisioner-secret-namespace: NAME-secrets
---
# only a comment
---
kind: Secret
metadata: {name: login, namespace: NAME-secrets}
stringData: {password: open-sesame}
---
kind: PersistentVolumeClaim
metadata: {namespace: NAME}
spec: {accessModes: [ReadWriteOnce], volumeMode: Block, resources: {requests: {storage: 3Gi}}}
`
)

// environment is a tester, and a driver that has one volume of somebody else.
type environment struct {
	*tester
	mock    *memdriver.Driver
	foreign string
	output  strings.Builder
}

func newEnvironment(t *testing.T, class string, habits memdriver.Habits) *environment {
	t.Helper()
	cluster.Integration(t)
	name := "driver-" + rand.String(8)
	e := &environment{mock: memdriver.Serve(t, memdriver.Config{Name: name, Topology: map[string]string{"zone": "a"}})}
	e.tester = &tester{Console: console.New(&e.output),
		address: e.mock.Socket(), classFile: filepath.Join(t.TempDir(), "class.yaml"),
		binary: root + "/bin/csi-provisioner", patience: await.Patience, sidecarArgs: []string{quick}}
	if _, err := os.Stat(e.binary); err != nil { // This also tells Go's test cache about the file.
		t.Fatalf("%v: run `make build`", err)
	}
	if err := os.WriteFile(e.classFile, []byte(strings.ReplaceAll(class, "NAME", name)), 0o600); err != nil {
		t.Fatal(err)
	}
	conn, err := csiproxy.Dial(e.address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = conn.Close()
		_ = os.RemoveAll(e.dir)
		t.Log(e.output.String())
	})
	e.driver = conn
	created, err := csi.NewControllerClient(conn).CreateVolume(t.Context(), createRequest("foreign"))
	if err != nil {
		t.Fatal(err)
	}
	e.foreign = created.GetVolume().GetVolumeId()
	e.mock.ForgetCalls()
	e.mock.Change(func(cfg *memdriver.Config) { cfg.Habits = habits })
	return e
}

func (e *environment) useSharedCluster(t *testing.T) {
	t.Helper()
	e.cluster = cluster.Shared(t)
	e.cluster.CleanUpPVs(t, e.mock.Name())
}

func createRequest(name string) *csi.CreateVolumeRequest {
	return &csi.CreateVolumeRequest{Name: name, VolumeCapabilities: []*csi.VolumeCapability{{}}}
}

// check checks the output against a regular expression, and that exactly the foreign volume is left.
func (e *environment) check(t *testing.T, want string) {
	t.Helper()
	if !regexp.MustCompile("(?s)" + want).MatchString(e.output.String()) {
		t.Errorf("the output does not match %q", want)
	}
	if strings.Contains(e.output.String(), "open-sesame") {
		t.Error("the output has the password")
	}
	if left := e.mock.Volumes(); len(left) != 1 || left[0].ID != e.foreign {
		t.Errorf("the driver has %v, want only %s", left, e.foreign)
	}
}

// mustFail runs the tester and adds its error to the output.
func (e *environment) mustFail(ctx context.Context, t *testing.T) {
	t.Helper()
	err := e.run(ctx)
	if err == nil {
		t.Error("the driver has passed")
	}
	fmt.Fprintln(&e.output, err)
}

// Like Ceph's, the driver announces topology, and the class uses none. Its delay, and that of the flag, keep no volume.
func TestIdempotentDriverPasses(t *testing.T) {
	t.Parallel()
	example, err := os.ReadFile(root + "/deploy/examples/rebind.yaml")
	if err != nil {
		t.Fatal(err)
	}
	e := newEnvironment(t, strings.ReplaceAll(string(example), "csi.example.com", "NAME"), memdriver.Habits{AlwaysTopology: true})
	e.mock.Change(func(cfg *memdriver.Config) { cfg.Topology = nil })
	// Other tests are using what the two old targets would replace.
	command := exec.CommandContext(t.Context(), "make", "--old-file=build", "--old-file=cluster-binaries",
		"test-driver", "CSI_ADDRESS=unix://"+e.address, "CLASS="+e.classFile, "ARGS=--delete-delay=1h "+quick)
	command.Dir = root
	command.Env = append(os.Environ(), "MAKEFLAGS=", "MAKELEVEL=")
	command.Stdout, command.Stderr = &e.output, &e.output
	if err := command.Run(); err != nil {
		t.Error(err)
	}
	e.check(t, `^This test creates 6 REAL volumes of 1Gi.*ERASES that data.*Ask the driver(.*is killed.*starts again){5}.*PASSED`)
	if calls := e.mock.Calls("NodeGetInfo"); len(calls) > 0 {
		t.Errorf("calls %v", calls)
	}
}

func TestLateBindingAsksOnlyANodeServiceForItsTopology(t *testing.T) {
	t.Parallel()
	for code, want := range map[codes.Code]int{codes.OK: 1, codes.Unimplemented: 0} {
		e := newEnvironment(t, fullClass, memdriver.Habits{})
		e.mock.Add(memdriver.Fail("NodeGetCapabilities", code, 0))
		var err error
		if e.manifest, err = readManifest(e.classFile); err != nil {
			t.Fatal(err)
		}
		segment, err := e.findSegment(t.Context())
		if calls := e.mock.Calls("NodeGetInfo"); err != nil || len(segment) != want || len(calls) != want {
			t.Errorf("%s: segment %v, error %v, calls %v", code, segment, err, calls)
		}
	}
}

func TestDriverThatCreatesANameTwiceIsCaught(t *testing.T) {
	t.Parallel()
	e := newEnvironment(t, fullClass, memdriver.Habits{LookUpThenCreate: time.Hour, RequiredSecret: "password"})
	e.useSharedCluster(t)
	e.mock.Add(memdriver.Rule{Method: "CreateVolume"}) // It answers at once, and finds no volume by its name.
	e.mock.Add(memdriver.Fail("ListVolumes", codes.Unimplemented, 0))
	e.mustFail(t.Context(), t)
	e.check(t, `there is no list(.*DOUBLED: pvc-\S+ became both){3}(.*LEAKED: vol){3}.*FAILED`)
	request := e.mock.Calls("CreateVolume")[0].Create()
	if request.GetCapacityRange().GetRequiredBytes() != 3<<30 || request.GetVolumeCapabilities()[0].GetBlock() == nil {
		t.Errorf("the request is not that of the claim in the file: %v", request)
	}
}

func TestDriverThatRefusesARepetitionIsCaught(t *testing.T) {
	t.Parallel()
	for method, code := range map[string]codes.Code{"CreateVolume": codes.AlreadyExists, "DeleteVolume": codes.NotFound} {
		t.Run(method, func(t *testing.T) {
			t.Parallel()
			e := newEnvironment(t, fullClass, memdriver.Habits{})
			e.useSharedCluster(t)
			calls := map[string]int{}
			e.mock.Add(memdriver.Rule{Method: method, Code: code, Message: "open-sesame", When: func(call memdriver.Call) bool {
				calls[call.Key]++
				return calls[call.Key] > 1
			}})
			e.mustFail(t.Context(), t)
			e.check(t, "not idempotent: .*"+method+".* not "+code.String())
		})
	}
}

func TestInterruptionDeletesTheVolumeOfACallInFlight(t *testing.T) {
	t.Parallel()
	e := newEnvironment(t, strings.Replace(fullClass, "parameters:", zoneB+"parameters:", 1), memdriver.Habits{RequiredSecret: "password"})
	e.useSharedCluster(t)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	e.mock.Add(memdriver.Rule{Method: "CreateVolume", Lag: 500 * time.Millisecond, When: func(memdriver.Call) bool {
		interrupt()
		return true
	}})
	e.mustFail(ctx, t)
	e.check(t, `DeleteVolume \S+: OK.*context canceled`)
	requisite := e.mock.Calls("CreateVolume")[0].Create().GetAccessibilityRequirements().GetRequisite()
	if len(requisite) != 1 || requisite[0].GetSegments()["zone"] != "b" {
		t.Errorf("topology %v, want that of the class", requisite)
	}
}

func TestWrongInputCreatesNothing(t *testing.T) {
	t.Parallel()
	for want, class := range map[string]string{
		"has no StorageClass":          "",
		"more than one StorageClass":   plainClass + "---\n" + plainClass,
		"remove the Pod":               plainClass + "---\nkind: Pod",
		`unknown field "parameter"`:    plainClass + "parameter: {}",
		`has the provisioner "other"`:  "kind: StorageClass\nprovisioner: other",
		"has no kind":                  plainClass + "---\nstringData: {a: b}",
		`has the provisioner "listed"`: "# a comment\n---\nkind: List\nitems: [{kind: StorageClass, provisioner: listed}]",
		"add allowedTopologies":        fullClass,
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			e := newEnvironment(t, class, memdriver.Habits{})
			e.mock.Add(memdriver.Fail("NodeGetInfo", codes.Internal, 0))
			e.mustFail(t.Context(), t)
			e.check(t, want)
		})
	}
}

func TestClassThatReusesDirectoriesIsRefused(t *testing.T) {
	t.Parallel()
	for parameters, want := range map[string]string{
		"server: nas, share: /export, subDir: team":                 "subDir",
		"source: //nas/export, SUBDIR: '${pvc.metadata.namespace}'": "subDir",
		"subDir: team":    "subDir",
		"shareName: team": "shareName",
		"subPathPattern: team, ensureUniqueDirectory: 'false'": "subPathPattern",
		"reuseAccessPoint: 'true'":                             "reuseAccessPoint",
		"server: nas, share: /export":                          "",
		"server: nas, subDir: 'team/${pv.metadata.name}'":      "",
	} {
		e := newEnvironment(t, plainClass+"reclaimPolicy: Retain\nparameters: {"+parameters+"}", memdriver.Habits{})
		if want == "" {
			if _, err := readManifest(e.classFile); err != nil {
				t.Errorf("%s: %v", parameters, err)
			}
			continue
		}
		e.mustFail(t.Context(), t)
		e.check(t, "has the parameter "+want+", .* would erase")
		if calls := e.mock.Calls("CreateVolume"); len(calls) > 0 {
			t.Errorf("%s: calls %v", parameters, calls)
		}
	}
}

func TestVolumeThatExistedBeforeIsNeverDeleted(t *testing.T) {
	t.Parallel()
	e := newEnvironment(t, plainClass, memdriver.Habits{})
	e.ledger.before = sets.New(e.foreign)
	if _, err := e.createVolume(t.Context(), createRequest("foreign")); err != nil {
		t.Fatal(err)
	}
	_, err := e.deleteVolume(t.Context(), &csi.DeleteVolumeRequest{VolumeId: e.foreign})
	if status.Code(err) != codes.PermissionDenied {
		t.Errorf("DeleteVolume: %v, want PermissionDenied", err)
	}
	e.deleteRemaining(t.Context())
	fmt.Fprintln(&e.output, e.ledger.err())
	e.check(t, "existed before this run")
}

func TestRunStopsAtAVolumeThatMayBeOlder(t *testing.T) {
	t.Parallel()
	e := newEnvironment(t, plainClass+"parameters: {path: /existing}", memdriver.Habits{DirectoryParameter: "path", HandleIsDirectory: true})
	e.useSharedCluster(t)
	e.mustFail(t.Context(), t)

	if !strings.Contains(e.output.String(), "may have existed before this run") {
		t.Error("the output does not say why the run has stopped")
	}
	if calls := e.mock.Calls("DeleteVolume"); len(calls) > 0 {
		t.Errorf("calls %v, want none", calls)
	}
}

func TestVolumesThatAnswersHideAreReported(t *testing.T) {
	t.Parallel()
	e := newEnvironment(t, plainClass, memdriver.Habits{ListExtra: []string{"undead"}})
	e.patience = 5 * time.Second
	e.ledger.before, e.shown = sets.New[string](), sets.New[string]()
	e.ledger.created(createRequest("a"), "undead", nil)
	e.ledger.deleted("undead", nil)
	e.ledger.created(createRequest("b"), "", status.Error(codes.DeadlineExceeded, ""))
	e.ledger.created(createRequest("c"), "", status.Error(codes.InvalidArgument, ""))
	err := e.findLeaks(t.Context())
	e.deleteRemaining(t.Context())
	fmt.Fprintln(&e.output, e.conclude(err))
	e.check(t, `LEAKED: undead \(a\) is still listed.*UNKNOWN: `+e.foreign+` is new.*UNKNOWN: b may exist[^\n]*\nFAILED`)
}
