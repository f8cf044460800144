package main

const (
	secretCachePackage = "pkg/cluster/secretcache"
	secretCache        = secretCachePackage + "/secretcache.go"
	callSummary        = "pkg/provisioning/calls.go"
	openStep           = "pkg/provisioning/step_open.go"
)

var (
	readOnce      = only(provisioner, "TestSecretIsReadOnceForManyVolumes")
	refusedSecret = only(provisioner, "TestRefusedSecretIsReadAgainForTheNextRetry")
	replacedEntry = only(provisioner, "TestEachReadReplacesTheCachedSecret")
	rejectedPV    = only(provisioner, "TestCleanupOfARejectedPVOutlastsARotation")
	uninstall     = only(provisioner, "TestUninstallThatDeletesTheSecretFirstLeaksNothing")
)

// secretCacheFaults break one rule of --secret-cache-ttl each.
var secretCacheFaults = []coreFault{
	// What is cached, and for how long.
	{"SecretsNeverCached", readOnce, secretCache, "if ttl <= 0", "$ANCHOR || $ON"},
	{"InvalidSecretCachePanics", only(secretCachePackage, "TestInvalidLimitsMeanNoCache"), secretCache, "maxEntries <= 0", unmet},
	{"DeleterSkipsSecretCache", readOnce, deleter + "/call.go", "if afterFailure", "$ANCHOR || $ON"},
	{
		"UseProlongsSecret", only(provisioner, "TestUseDoesNotProlongACachedSecret"),
		secretCache, "secret, _ := value.(*corev1.Secret)", "$ANCHOR; if $ON && secret != nil { c.entries.Add(key, secret, c.ttl) }",
	},
	{
		"SecretCacheUnbounded", only(provisioner, "TestLeastRecentlyUsedSecretIsDropped"),
		secretCache, "return &Cache{", "if $ON { maxEntries = 128 }; $ANCHOR",
	},
	{
		"TenantsShareSecrets", only(provisioner, "TestLeastRecentlyUsedSecretIsDropped"),
		secretCache, `return namespace + "/" + name`, "if $ON { return name }; $ANCHOR",
	},
	{
		"MissingSecretCached", only(provisioner, "TestMissingSecretIsNotCached"),
		secretCache, "live, err := cluster.GetSecret(ctx, client, ref.Namespace, ref.Name)", "$ANCHOR; if $ON && err != nil { live, err = &corev1.Secret{}, nil }",
	},
	{
		"SharedReadCanceled", only(secretCachePackage, "TestSharedReadOutlivesItsCaller"),
		secretCache, "context.WithoutCancel(ctx)", replacedBy("context.Context", "ctx"),
	},
	{
		"SharedReadEndless", only(secretCachePackage, "TestSharedReadEndsAfterAMinute"),
		secretCache, "ctx, cancel := context.WithTimeout(", "sharedReadTimeout := map[bool]time.Duration{false: sharedReadTimeout, true: 1 << 62}[$ON]; $ANCHOR",
	},
	{
		"SecretReadsNotShared", only(secretCachePackage, "TestConcurrentMissesShareOneRead"),
		secretCache, "hasRead := false", followedBy("return c.GetLatest(ctx, client, ref)"),
	},

	// A Secret that the driver refuses.
	{"CreateKeepsRefusedSecret", refusedSecret, provisioner + "/create.go", "c.reader.Secrets.ObserveCall(p.secret, err)", skipped},
	{"CleanupKeepsRefusedSecret", refusedSecret, provisioner + "/cleanup.go", "c.reader.Secrets.ObserveCall(secret, err)", skipped},
	{"DeleteKeepsRefusedSecret", refusedSecret, deleter + "/call.go", "c.reader.Secrets.ObserveCall(call.loadedSecret, call.err)", skipped},
	{
		"LateRefusalDropsSecret", only(provisioner, "TestLateRefusalKeepsANewerSecret"),
		secretCache, "entry.ResourceVersion == sent.ResourceVersion", "($ANCHOR || $ON)",
	},
	{
		"AnyErrorDropsSecret", only(provisioner, "TestRetriedDeletionUsesTheCachedSecretIfItIsGone"),
		secretCache, "!outcome.RefusesCredentials(outcome.Code(err))", "$ANCHOR && !($ON && err != nil)",
	},

	// An outdated Secret must not end an operation.
	{
		"CachedSecretEndsOrphan", only(provisioner, "TestErrorWithACachedSecretDoesNotEndAnOrphan"),
		provisioner + "/create.go", "call.ReusedSecret = p.reusesSecret", skipped,
	},
	{
		"OrphanNeverEnds", only(provisioner, "TestErrorWithACurrentSecretEndsAnOrphan"),
		provisioner + "/attempt.go", "return secret, reused, nil", "return secret, reused || $ON, nil",
	},
	{"ErasedVolumeDoubted", only(provisioner, "TestErasedVolumeEndsAnOrphanWithACachedSecret"), callSummary, "call.Code != codes.OK", "($ANCHOR || $ON)"},
	{
		"CachedSecretFreesRequest", only("pkg/provisioning", "TestErrorWithAReusedSecretKeepsTheRecordedRequest"),
		callSummary, "!call.MayBeRunning && !c.secretInDoubt", "!call.MayBeRunning && (!c.secretInDoubt || $ON)",
	},
	{"DoubtedSecretReused", only(provisioner, "TestOpenOperationReadsItsSecretAfterAFinalError"), openStep, "op.Calls.secretInDoubt", unmet},
	{"SecretReusedAfterError", only(provisioner, "TestOpenOperationKeepsReadingItsSecretWhileErrorsAreFinal"), openStep, "return op.Calls.LastFinal", unmet},
	{"OrphanReusesSecret", only(provisioner, "TestCrashAndRotationLeakNothing"), openStep, "|| op.Progress.IsOrphaned()", unmet},
	{
		"EveryRetryReadsSecret", only(provisioner, "TestSlowCreationUsesTheCachedSecret"),
		openStep, "NeedsLatestSecret() bool {", "$ANCHOR if $ON && op.Calls.Unanswered { return true }",
	},
	{"CleanupReusesSecret", rejectedPV, "pkg/provisioning/state.go", "s.failedDeletes > 0", unmet},
	{"DeletedSecretUnused", uninstall, secretCache, "err != nil && ctx.Err() == nil", unmet},

	// The other readers of Secrets.
	{"PollerKeepsOldSecret", replacedEntry, "pkg/controllers/provisioner/internal/causes/secrets.go", "secret, err := w.cfg.Reader.Secrets", "cache := w.cfg.Reader.Secrets; if $ON { cache = nil }; secret, err := cache"},
	{"PauseKeepsOldSecret", replacedEntry, provisioner + "/internal/infeasible/versions.go", "return p.reader.Secrets", "cache := p.reader.Secrets; if $ON { cache = nil }; return cache"},
	{
		"FailedReadDropsSecret", only(provisioner, "TestFailedReadKeepsTheCachedSecretUntilItExpires"),
		secretCache, "return nil, err\n", "if $ON && c != nil { c.entries.Remove(keyOf(ref.Namespace, ref.Name)) }; $ANCHOR",
	},
}
