package explain

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"github.com/spf13/pflag"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/golden"
)

// explaining returns the options of explain from args.
func explaining(t *testing.T, env options.Environment, args ...string) *command {
	t.Helper()
	o := NewCommand(options.New(env)).(*command)
	o.Connection.AsKubectl = true
	all := pflag.NewFlagSet("", pflag.ContinueOnError)
	o.AddFlags(all)
	all.AddFlagSet(o.Own)
	if err := all.Parse(args); err != nil {
		t.Fatal(err)
	}
	o.Args = all.Args()
	return o
}

// check validates the options as the command does.
func (o *command) check() (warnings []string, err error) {
	var f options.Findings
	o.ValidateArgs(&f)
	o.ValidateShared(&f)
	return f.Warnings, errors.Join(f.Errs...)
}

func TestExplainValidates(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		args []string
		want []string // parts of the complaints; none: there is nothing to complain of
	}{
		"a claim":                       {args: []string{"c"}},
		"a PersistentVolume":            {args: []string{"--pv=p"}},
		"the sidecar's arguments":       {args: []string{"--enable-capacity", "--leader-election", "--http-endpoint=:1", "--volume-name-prefix=disk", "c", "-n", "ns"}},
		"a driver without a socket":     {args: []string{"--driver=d", "--capabilities=CREATE_DELETE_VOLUME, CLONE_VOLUME", "c"}},
		"a driver that can do nothing":  {args: []string{"--driver=d", "--capabilities=", "c"}},
		"nothing":                       {want: []string{"specify a PVC"}},
		"two claims":                    {args: []string{"c", "d"}, want: []string{"one PVC at a time"}},
		"both":                          {args: []string{"--pv=p", "c"}, want: []string{"not both"}},
		"no namespace":                  {args: []string{"-n", "A", "c"}, want: []string{"--namespace"}},
		"a driver without capabilities": {args: []string{"--driver=d", "c"}},
		"capabilities without a driver": {args: []string{"--capabilities=CLONE_VOLUME", "c"}, want: []string{"needs --driver"}},
		"an unknown capability":         {args: []string{"--driver=d", "--capabilities=CLONE", "c"}, want: []string{"unknown CLONE; valid values are CLONE_VOLUME, "}},
		"a form that is none":           {args: []string{"-o", "xml", "c"}, want: []string{"table, wide, json, yaml"}},
		"YAML":                          {args: []string{"-o", "yaml", "c"}},
		"no name after the kind":        {args: []string{"pvc/"}, want: []string{"not a valid name"}},
		"no kind before the name":       {args: []string{"/c"}, want: []string{"not a valid name"}},
		"too many parts":                {args: []string{"ns/pvc/c"}, want: []string{"not a valid name"}},
		"two namespaces":                {args: []string{"ns/c", "-n", "other"}, want: []string{"two namespaces"}},
		"a CronJob":                     {args: []string{"cronjob/backup", "-n", "shop"}, want: []string{"cannot explain", "one of its pods"}},
		"a ReplicaSet":                  {args: []string{"rs.apps", "web"}, want: []string{"one of its pods"}},
		"a custom workload":             {args: []string{"rollout/web", "-n", "shop"}, want: []string{"one of its pods"}},
		"a namespace called rs":         {args: []string{"rs/c", "-n", "rs"}},
		"one namespace, twice":          {args: []string{"ns/c", "-n", "ns"}},
		"two PersistentVolumes":         {args: []string{"pv/p", "--pv=q"}, want: []string{"not both"}},
		"a namespace that cannot be":    {args: []string{"Ns/c"}, want: []string{"is not a namespace"}},
		"no time":                       {args: []string{"--wait=0", "c"}, want: []string{"--wait"}},
		"mistakes of both":              {args: []string{"--volume-name-uuid-length=0", "--node-deployment"}, want: []string{"specify a PVC", "uuid-length", "NODE_NAME"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, err := explaining(t, options.Environment{}, tc.args...).check()
			if (err != nil) != (len(tc.want) > 0) {
				t.Fatalf("complaints: %v, want %q", err, tc.want)
			}
			for _, want := range tc.want {
				if !strings.Contains(err.Error(), want) {
					t.Errorf("complaints: %v, want %q among them", err, want)
				}
			}
		})
	}
}

func TestExplainTakesNamesAsKubectl(t *testing.T) {
	t.Parallel()
	type named struct{ namespace, claim, pv string }
	for name, tc := range map[string]struct {
		args []string
		want named
	}{
		"a name":                   {[]string{"c"}, named{claim: "c"}},
		"a name and a namespace":   {[]string{"c", "-n", "ns"}, named{namespace: "ns", claim: "c"}},
		"pvc/NAME":                 {[]string{"pvc/c", "-n", "ns"}, named{namespace: "ns", claim: "c"}},
		"the long kind":            {[]string{"persistentvolumeclaim/c"}, named{claim: "c"}},
		"NAMESPACE/NAME":           {[]string{"ns/c"}, named{namespace: "ns", claim: "c"}},
		"pv/NAME":                  {[]string{"pv/p"}, named{pv: "p"}},
		"the long kind of volumes": {[]string{"persistentvolumes/p"}, named{pv: "p"}},
		"--pv":                     {[]string{"--pv=p"}, named{pv: "p"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := explaining(t, options.Environment{}, tc.args...)
			if _, err := o.check(); err != nil {
				t.Fatal(err)
			}
			if got := (named{o.namespace, o.claimName, o.pvName}); got != tc.want {
				t.Errorf("%+v, want %+v", got, tc.want)
			}
		})
	}
}

func TestExplainFindsTheKubeconfig(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		env  options.Environment
		args []string
		want []string
	}{
		"of the user":                   {env: options.Environment{Home: "/home/u"}, want: []string{"/home/u/.kube/config"}},
		"of the environment":            {env: options.Environment{Home: "/home/u", Kubeconfig: "/a:/b"}, want: []string{"/a", "/b"}},
		"of the flag":                   {env: options.Environment{Home: "/home/u"}, args: []string{"--kubeconfig=/c"}, want: []string{"/c"}},
		"of the flag before KUBECONFIG": {env: options.Environment{Kubeconfig: "/a:/b"}, args: []string{"--kubeconfig=/c"}, want: []string{"/c"}},
		"none inside of a cluster":      {env: options.Environment{Home: "/home/u", InCluster: true}},
		"none beside a server's URL":    {env: options.Environment{Home: "/home/u"}, args: []string{"--master=http://h"}},
		"none of somebody without home": {},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := explaining(t, tc.env, append(tc.args, "c")...)
			if warnings, err := o.check(); len(warnings) > 0 || err != nil {
				t.Errorf("warnings %q, %v", warnings, err)
			}
			if got := o.Address().Kubeconfigs; !slices.Equal(got, tc.want) {
				t.Errorf("%q, want %q", got, tc.want)
			}
		})
	}
}

func TestTopologyOfANodeWhoseDriverIsNotAsked(t *testing.T) {
	t.Parallel()
	zone := topology.SegmentOf(map[string]string{"zone": "a"})
	for name, tc := range map[string]struct {
		member topology.Member
		want   map[string]string
		ok     bool
	}{
		"a node with a segment":       {topology.Member{NodeExists: true, CSINodeExists: true, Registered: true, Keys: []string{"zone"}, Labels: zone}, map[string]string{"zone": "a"}, true},
		"a driver without topology":   {topology.Member{NodeExists: true, CSINodeExists: true, Registered: true}, nil, true},
		"a node without the driver":   {topology.Member{NodeExists: true, CSINodeExists: true}, nil, false},
		"no node":                     {topology.Member{}, nil, false},
		"a label that is not there":   {topology.Member{NodeExists: true, CSINodeExists: true, Registered: true, Keys: []string{"rack"}, Labels: zone}, nil, false},
		"a CSINode that has no Node ": {topology.Member{CSINodeExists: true, Registered: true, Keys: []string{"zone"}}, nil, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			info, err := nodeInfoOf("n", tc.member)
			if (err == nil) != tc.ok {
				t.Fatalf("error %v, want none: %v", err, tc.ok)
			}
			if diff := cmp.Diff(tc.want, info.GetAccessibleTopology().GetSegments()); diff != "" {
				t.Errorf("segments (-want +got):\n%s", diff)
			}
		})
	}
}

// cloneReport is an answer with everything that an answer about a claim can have.
func cloneReport() (reportJSON, error) {
	ref := &corev1.SecretReference{Namespace: "ns", Name: "creds"}
	id := driver.Identity{Name: "csi.example.com", Controller: driver.ControllerSet{csi.ControllerServiceCapability_RPC_CLONE_VOLUME: {}}}
	return newReport(id, "n1").withClaim(&ClaimExplanation{
		Claim:  fixture.Claim("copy").Namespace("ns").UID("1234").Obj(),
		Answer: AnswerCreate, Status: StatusInProgress,
		Checks: []Check{{Stage: "eligibility", Type: "ClaimUnbound", Name: "the claim is not bound", Result: CheckPassed}},
		Notes:  []string{"A note that is long enough to be broken into two lines, because nobody reads lines that end far out on the right of the screen."},
		Plan: &provisioning.Plan{
			Request: &csi.CreateVolumeRequest{
				Name: "pvc-1234", CapacityRange: &csi.CapacityRange{RequiredBytes: 1 << 30}, Parameters: map[string]string{"type": "ssd"},
			},
			Secrets: volume.SecretRefs{Provisioner: ref, NodeStage: ref},
			Source:  source.Reference{Kind: source.Claim, KindName: wellknown.KindClaim, Namespace: "ns", Name: "data"},
		},
		SourceFinalizer: wellknown.FinalizerCloneSource,
	})
}

// heldReport is an answer about a PersistentVolume that nothing is done about.
func heldReport() (reportJSON, error) {
	return newReport(driver.Identity{Name: "csi.example.com"}, "").withVolume(&VolumeExplanation{
		PV:        fixture.PV("pv-1").UID("5678").Obj(),
		Finalizer: volume.AddFinalizer,
		Answer:    AnswerNothing, Status: StatusIdle, Cause: `its phase is "Bound"`, Checks: []Check{
			{Stage: "eligibility", Type: "DriverMatches", Name: "it belongs to this driver", Result: CheckPassed},
			{Stage: "eligibility", Type: "PhaseReleased", Name: "its phase is Released", Result: CheckFailed, Cause: `its phase is "Bound"`},
			{Stage: "request", Type: "DriverCapable", Name: "the driver has the required capabilities", Result: CheckNotReached},
		},
	})
}

func TestExplainOutput(t *testing.T) {
	t.Parallel()
	var all bytes.Buffer
	for _, report := range []func() (reportJSON, error){cloneReport, heldReport} {
		for _, form := range []string{query.OutputTable, query.OutputWide, query.OutputJSON} {
			if err := printed(report, form, &all); err != nil {
				t.Fatal(err)
			}
		}
	}
	golden.Compare(t, "testdata/explain.golden", all.String())
}

// printed prints a in a form.
func printed(report func() (reportJSON, error), form string, w io.Writer) error {
	a, err := report()
	if err != nil {
		return err
	}
	o := query.Base{}
	o.Output = form
	return o.Print(w, a)
}

// The YAML form says what the JSON form says.
func TestExplainYAMLIsTheJSON(t *testing.T) {
	t.Parallel()
	var asJSON, asYAML bytes.Buffer
	if err := errors.Join(printed(cloneReport, query.OutputJSON, &asJSON), printed(cloneReport, query.OutputYAML, &asYAML)); err != nil {
		t.Fatal(err)
	}
	var want, got any
	if err := errors.Join(json.Unmarshal(asJSON.Bytes(), &want), yaml.Unmarshal(asYAML.Bytes(), &got)); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, got); diff != "" || json.Valid(asYAML.Bytes()) {
		t.Errorf("YAML (-JSON +YAML):\n%s\n%s", diff, &asYAML)
	}
}

// The JSON form is the same each time, though protobuf's is not, and can be read back.
func TestExplainJSONIsStable(t *testing.T) {
	t.Parallel()
	var first, second bytes.Buffer
	if err := errors.Join(printed(cloneReport, query.OutputJSON, &first), printed(cloneReport, query.OutputJSON, &second)); err != nil {
		t.Fatal(err)
	}
	var back reportJSON
	if err := json.Unmarshal(first.Bytes(), &back); err != nil {
		t.Fatal(err)
	}
	if first.String() != second.String() || back.Version != query.ReportVersion || back.Answer != AnswerCreate {
		t.Errorf("first:\n%s\nsecond:\n%s", &first, &second)
	}
}

func TestSummaryHasTheCause(t *testing.T) {
	t.Parallel()
	for _, status := range []Status{StatusIdle, StatusFailing, StatusBlocked, StatusUnknown} {
		j := reportJSON{Object: reportObject{Namespace: "ns", Name: "c"}, Status: status, StatusCause: "why"}
		if got := j.summary(); !strings.HasPrefix(got, "PVC ns/c ") || !strings.HasSuffix(got, ": why") {
			t.Errorf("%s: %q", status, got)
		}
	}
}
