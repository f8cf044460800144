package options

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"k8s.io/component-base/featuregate"
	"k8s.io/klog/v2"
)

// This file turns --feature-gates into one immutable Gates value, with notes for the log. It
// does not use the global feature gates of the Kubernetes libraries.

// These are the feature gates that the sidecar defines for --feature-gates.
const (
	topology             featuregate.Feature = "Topology"
	attributesClass      featuregate.Feature = "VolumeAttributesClass"
	crossNamespaceSource featuregate.Feature = "CrossNamespaceVolumeDataSource"
	releaseOnExit        featuregate.Feature = "ReleaseLeaderElectionOnExit"
)

var specs = map[featuregate.Feature]featuregate.FeatureSpec{
	topology:             {Default: true, PreRelease: featuregate.GA},
	attributesClass:      {Default: true, PreRelease: featuregate.GA},
	crossNamespaceSource: {Default: false, PreRelease: featuregate.Alpha},
	releaseOnExit:        {Default: false, PreRelease: featuregate.Alpha},
}

// Gates are the resolved feature gates. In the zero value all are off. ResolveGates(nil) gives the defaults.
type Gates struct {
	// Topology makes the sidecar honor the driver's topology capability.
	Topology bool
	// VolumeAttributesClass passes the parameters of a PVC's VolumeAttributesClass to the driver.
	VolumeAttributesClass bool
	// VolumeAttributesClassSet reports that VolumeAttributesClass was set explicitly.
	VolumeAttributesClassSet bool
	// CrossNamespaceVolumeDataSource allows data sources in other namespaces, given a ReferenceGrant.
	CrossNamespaceVolumeDataSource bool
	// ReleaseLeaderElectionOnExit has no effect, because a clean shutdown always releases the Lease.
	ReleaseLeaderElectionOnExit bool
}

// ResolveGates applies the values of --feature-gates to the defaults. It also returns notes for the log,
// sorted by gate, about gates that are ignored or will be removed. It fails if a retired gate, whose
// feature is now always on, is set to false. It also fails if a gate is unknown, and the error then
// lists the valid names.
func ResolveGates(requested map[string]bool) (Gates, []string, error) {
	var (
		notes     []string
		unknown   []string
		errs      []error
		ourValues = map[string]bool{}
		registry  = featuregate.NewFeatureGate()
	)
	if err := registry.Add(specs); err != nil {
		return Gates{}, nil, fmt.Errorf("register feature gates: %w", err)
	}

	known := registry.GetAll()
	for _, name := range slices.Sorted(maps.Keys(requested)) {
		value := requested[name]
		spec, isOurs := known[featuregate.Feature(name)]
		behavior, isRetired := retired[name]
		switch {
		case isOurs:
			ourValues[name] = value
			if spec.PreRelease == featuregate.GA {
				notes = append(notes,
					fmt.Sprintf("feature gate %s is generally available and will be removed: setting it to %t still works",
						name, value))
			}
		case isRetired && !value:
			errs = append(errs, fmt.Errorf("feature gate %s cannot be set to false: %s", name, behavior))
		case isRetired:
			notes = append(notes, fmt.Sprintf("feature gate %s is ignored, remove it: %s", name, behavior))
		case isAPIServerGate(name):
			notes = append(notes, fmt.Sprintf("feature gate %s is ignored, remove it: it belongs to the API server", name))
		default:
			unknown = append(unknown, name)
		}
	}
	if len(unknown) > 0 {
		errs = append(errs, fmt.Errorf("unknown feature gate %s: valid values are %s",
			strings.Join(unknown, ", "), strings.Join(KnownGates(), ", ")))
	}

	// The zero logger discards the warnings of the library, because the notes contain them.
	if err := registry.SetFromMapWithLogger(klog.Logger{}, ourValues); err != nil {
		errs = append(errs, err)
	}
	if err := errors.Join(errs...); err != nil {
		return Gates{}, notes, err
	}
	return Gates{
		Topology:                       registry.Enabled(topology),
		VolumeAttributesClass:          registry.Enabled(attributesClass),
		VolumeAttributesClassSet:       registry.ExplicitlySet(attributesClass),
		CrossNamespaceVolumeDataSource: registry.Enabled(crossNamespaceSource),
		ReleaseLeaderElectionOnExit:    registry.Enabled(releaseOnExit),
	}, notes, nil
}

// KnownGates returns the sorted names of the gates that the sidecar defines, with AllAlpha and AllBeta.
func KnownGates() []string {
	names := []string{"AllAlpha", "AllBeta"}
	for name := range specs {
		names = append(names, string(name))
	}
	slices.Sort(names)
	return names
}

// GatesHelp returns one line of usage text for each gate in KnownGates.
func GatesHelp() []string {
	registry := featuregate.NewFeatureGate()
	if err := registry.Add(specs); err != nil {
		return nil
	}
	all := registry.GetAll()
	var lines []string
	for _, name := range KnownGates() {
		spec := all[featuregate.Feature(name)]
		stage := cmp.Or(string(spec.PreRelease), "GA") // featuregate.GA is empty
		lines = append(lines, fmt.Sprintf("%s=true|false (%s - default=%t)", name, stage, spec.Default))
	}
	return lines
}

// retired describes the behavior of each feature that once had a gate and is now always on.
var retired = map[string]string{
	"HonorPVReclaimPolicy": "the reclaim policy of a PersistentVolume is always honored",
}

// apiServerGates are gates of the Kubernetes API server that external-provisioner accepts because it
// links that code. They have no effect in a sidecar, but manifests may set them.
var apiServerGates = []string{
	"APIResponseCompression",
	"APIServerIdentity",
	"APIServerTracing",
	"APIServingWithRoutine",
	"AggregatedDiscoveryRemoveBetaType",
	"AllowParsingUserUIDFromCertAuth",
	"AllowUnsafeMalformedObjectDeletion",
	"AnonymousAuthConfigurableEndpoints",
	"AuthorizeWithSelectors",
	"BtreeWatchCache",
	"CBORServingAndStorage",
	"ComponentFlagz",
	"ComponentStatusz",
	"ConcurrentWatchObjectDecode",
	"ConsistentListFromCache",
	"ConstrainedImpersonation",
	"CoordinatedLeaderElection",
	"DeclarativeValidation",
	"DeclarativeValidationBeta",
	"DeclarativeValidationTakeover",
	"DetectCacheInconsistency",
	"KMSv1",
	"ListFromCacheSnapshot",
	"ManifestBasedAdmissionControlConfig",
	"MutatingAdmissionPolicy",
	"NativeHistograms",
	"OpenAPIEnums",
	"RemoteRequestHeaderUID",
	"ResilientWatchCacheInitialization",
	"RetryGenerateName",
	"SeparateCacheWatchRPC",
	"ShardedListAndWatch",
	"SizeBasedListCostEstimate",
	"StorageVersionAPI",
	"StorageVersionHash",
	"StreamingCollectionEncodingToJSON",
	"StreamingCollectionEncodingToProtobuf",
	"StructuredAuthenticationConfiguration",
	"StructuredAuthenticationConfigurationEgressSelector",
	"StructuredAuthenticationConfigurationJWKSMetrics",
	"TokenRequestServiceAccountUIDValidation",
	"UnauthenticatedHTTP2DOSMitigation",
	"UnknownVersionInteroperabilityProxy",
	"WatchCacheInitializationPostStartHook",
	"WatchList",
}

func isAPIServerGate(name string) bool { return slices.Contains(apiServerGates, name) }
