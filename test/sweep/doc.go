// Package sweep tests what happens if something goes wrong between two requests of the sidecar.
// The whole sidecar runs in simulated time, against a fake API server and a fake CSI driver. The
// package has only tests, and test/README.md has the commands that run them.
//
// A story is a short scenario, such as the deletion of a PVC, and a point is a moment between two of
// its requests. The sweep plays each story once to list its points. It then replays the story for
// each point, and there injects a fault (such as a crash), a user's action, or both. Each replay is
// a case, and is named story/point/fault/action.
//
// These files define the cases:
//   - families_test.go lists the three families of stories: volumes, capacity and copies.
//   - faults_test.go lists the faults.
//   - stories_test.go and actions_test.go have the stories and actions for volumes.
//   - capacity_stories_test.go and copy_stories_test.go have those of the other two families.
//   - users_test.go and undelete_test.go have what users do in stories and actions.
//   - rollback_test.go has the actions that bring back external-provisioner, and a model of that program.
//   - world_test.go plays one case.
//
// These files simulate the sidecar's environment:
//   - process_test.go starts and ends processes, and requests_test.go connects them to the fake API.
//   - watches_test.go stalls their watches, and says what a process could have known.
//   - driver_test.go is the CSI driver with its storage.
//   - kubernetes_test.go is Kubernetes' PV binder, garbage collector, and PV and PVC protection.
//   - objects_test.go reads and writes objects for everything except the sidecar.
//
// These files decide whether a case passes:
//   - protections_test.go tracks which files in the volumes users expect to keep.
//   - rules_test.go has the rules for every story, and shield_rules_test.go those for the shield.
//   - capacity_rules_test.go and copy_rules_test.go add those of their families.
//   - exceptions_test.go lists the documented limits that excuse a broken rule.
//
// These files run many cases:
//   - sweep_test.go has the tests, and cases_test.go chooses their cases.
//   - workers_test.go plays cases in child processes, and summary_test.go counts the results.
//
// These files use the same simulation for other questions:
//   - churn_test.go shows that a sidecar forgets deleted PVCs, and census_test.go counts what it keeps.
//   - reads_test.go fails each read of a deletion while a cache is stale.
//   - secrets_test.go shows that every call has its Secret.
//   - wiring_test.go shows that the queues have their gates, and PV saves their own rate limit.
package sweep
