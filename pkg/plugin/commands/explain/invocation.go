package explain

import (
	"context"
	"errors"
	"fmt"
	"sync"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/follow"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
)

// invocation is one run of the command explain: its options, its connections, and what it has read
// so far.
type invocation struct {
	*command

	api   *cluster.Clients
	clock *cluster.ServerClock

	// identity comes from the driver's socket or from --capabilities. It is nil without either.
	identity *driver.Identity
	// connection is the connection to the driver. It is nil without a socket.
	connection *driver.Driver
	// driverErr is why the driver's socket doesn't answer.
	driverErr error

	// inventory has the sidecars of the whole cluster. It is nil until a driver turns out to have
	// no leader whose pod can be read and believed.
	inventory *locate.Inventory
	// leaders has the results of searchLeaders, by driver name.
	leaders map[string]*leaderSearch
	// sidecars caches the results of sidecarOf, by driver name.
	sidecars map[string]foundSidecar

	// classes lists the StorageClasses when it is first called.
	classes func() (locate.Classes, error)
	// named is the PVC to explain. It is nil until readNamedClaim has been called.
	named *namedClaim
	// shared is nil until listCluster has been called, and always in the sidecar's container.
	shared *sharedLists
	// storage is empty until listStorage has succeeded.
	storage storageObjects
	// related lists pods, nodes, events and other objects when they are first needed.
	related *follow.Reader
	// secretErrs caches the results of readSecretMetadata.
	secretErrs map[types.NamespacedName]error
	// allClaims has the PVCs of the cluster that may have a problem. It is set only for --all-namespaces.
	allClaims waits.Claims
}

// Answer implements query.Command.
func (c *command) Answer(ctx context.Context) (query.Answer, error) {
	c.AdoptProcess()

	if c.namespace == "" && c.claimName != "" {
		namespace, err := cluster.Namespace(ctx, c.Address())
		if err != nil {
			return nil, err
		}
		c.namespace = namespace
	}

	api, err := query.ReadOnlyClients(ctx, c.Options)
	if err != nil {
		return nil, err
	}
	if !c.BesideSidecar {
		// An API server without streaming lists would refuse each one first, and the command reads only once.
		api.NoStreamingLists = true
	}
	inv := &invocation{
		command:    c,
		api:        api,
		clock:      api.Clock,
		leaders:    map[string]*leaderSearch{},
		sidecars:   map[string]foundSidecar{},
		secretErrs: map[types.NamespacedName]error{},
		classes:    sync.OnceValues(func() (locate.Classes, error) { return locate.ReadClasses(ctx, api.Caches) }),
	}
	inv.followNamespace(ctx)
	if err := inv.identifyDriver(ctx); err != nil {
		return nil, err
	}
	if inv.connection != nil {
		defer inv.connection.Close()
	}

	switch {
	case c.all:
		return inv.explainAll(ctx)
	case c.app.Name != "":
		return inv.explainApplication(ctx)
	default:
		return inv.explainNamedObject(ctx)
	}
}

// followNamespace sets inv.related for inv.namespace.
func (inv *invocation) followNamespace(ctx context.Context) {
	inv.related = follow.New(ctx, inv.api.Caches, inv.namespace)
	inv.related.SavesRoundTrips = !inv.BesideSidecar
}

// explainNamedObject explains the PVC or PersistentVolume that the user has named. For a PVC, it
// falls back to a limited answer if the user lacks permissions, and adds hints to the error if the
// PVC doesn't exist.
func (inv *invocation) explainNamedObject(ctx context.Context) (query.Answer, error) {
	if inv.claimName == "" {
		return inv.explainWithFullChecks(ctx)
	}
	inv.readNamedClaim(ctx)
	answer, err := inv.explainWithFullChecks(ctx)

	// A user who supplies the driver's capabilities, or runs beside the sidecar, expects the full checks.
	acceptsLimitedAnswer := inv.identity == nil && !inv.BesideSidecar
	if apierrors.IsForbidden(err) && acceptsLimitedAnswer {
		return inv.explainLimited(ctx, err)
	}
	if errors.Is(err, ErrNoObject) {
		// An argument such as cronjob/backup was parsed as NAMESPACE/NAME.
		if unsupportedWorkloadKind.MatchString(inv.namespace) {
			err = fmt.Errorf("%w\nIf you mean a workload, %s", err, adviceToNamePod)
		}
		return nil, inv.withRemainingVolumes(ctx, err)
	}
	return answer, err
}

// explainWithFullChecks explains the named PVC or PersistentVolume with the caches and checks of
// its driver's sidecar.
func (inv *invocation) explainWithFullChecks(ctx context.Context) (query.Answer, error) {
	driverName, err := inv.driverOfObject(ctx)
	if err != nil {
		return nil, err
	}
	view, err := inv.openDriverView(ctx, driverName)
	if err != nil {
		return nil, err
	}
	defer view.close()

	var report reportJSON
	if inv.pvName != "" {
		report, err = inv.reportOnObject(ctx, view, metav1.NamespaceNone, inv.pvName)
	} else {
		report, err = inv.reportOnObject(ctx, view, inv.namespace, inv.claimName)
	}
	if err != nil {
		return nil, err
	}
	return report, nil
}

// reportOnObject returns the report about a PVC or, if namespace is empty, a PersistentVolume.
func (inv *invocation) reportOnObject(
	ctx context.Context, view *driverView, namespace, name string,
) (reportJSON, error) {
	if namespace == metav1.NamespaceNone {
		return inv.reportOnVolume(ctx, view, name)
	}
	return inv.reportOnClaim(ctx, view, namespace, name)
}

// reportOnVolume explains a PersistentVolume, and returns the report to print.
func (inv *invocation) reportOnVolume(ctx context.Context, view *driverView, name string) (reportJSON, error) {
	expl, err := view.explainer.PersistentVolume(ctx, name)
	if err != nil {
		return reportJSON{}, err
	}

	inv.noteRepairOfDeletedPV(ctx, &expl.Explanation, expl.PV)
	if !inv.all {
		expl.noteEraseCommand()
	}
	return view.baseReport.withVolume(expl)
}

// reportOnClaim explains a PVC, and returns the report to print.
func (inv *invocation) reportOnClaim(
	ctx context.Context, view *driverView, namespace, name string,
) (reportJSON, error) {
	if err := inv.listStorage(ctx); err != nil {
		return reportJSON{}, err
	}
	expl, err := view.explainer.Claim(ctx, namespace, name)
	if err != nil {
		return reportJSON{}, err
	}

	inv.addClaimContext(ctx, view.explainer, expl)
	return view.baseReport.withClaim(expl)
}

// uncachedExplainer returns an Explainer that has no caches and no driver. It can only read from
// the API server, so it cannot run the checks of the controllers.
func (inv *invocation) uncachedExplainer() *Explainer {
	return &Explainer{
		Reader:  &lookup.Reader{Client: inv.api.Core},
		clock:   inv.clock,
		related: inv.related,
		named:   inv.named,
	}
}
