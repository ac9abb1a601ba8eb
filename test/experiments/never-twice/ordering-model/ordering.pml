/*
 * A Spin model of ordering keys (docs/adr/0239-delays-and-ordering-keys.md). ../ordering-model.ts
 * checks it, and sets FAULTS, DELAYS, COALESCING, and at most one of the bugs listed below.
 *
 * Three jobs share one key, and a job's index is its ticket. Two dispatchers and two workers
 * handle them while the environment starts jobs, moves time forward, and injects faults.
 *
 * If you're new to Spin:
 *
 * - Each `atomic` or `d_step` block is one database statement or transaction. Spin tries every
 *   interleaving, so any process can freeze between two blocks and continue later with stale data.
 * - `if` and `do` try every `::` branch whose first condition is true, and wait if there's none.
 * - `(a -> b : c)` is JavaScript's `a ? b : c`.
 * - An `end` label marks a place where a process may wait forever.
 * - Variables are reset after use, because leftover values would make equal states look different.
 *
 * The assertions check four properties:
 *
 * - exclusion:  From a job's first attempt until it ends, no other job starts or commits. That
 *               includes the time it spends snoozed or in doubt.
 * - order:      A job doesn't start while an earlier one is unfinished, if the earlier one was
 *               committed and due when `start` was called for the later one.
 * - wakeUp:     When the dispatchers have nothing left to do, a job is only queued if an active
 *               holder has the key.
 * - lastChange: For each absorbed job, a handler starts after that job was committed, unless an
 *               operator cancels a job.
 *
 * The model leaves out:
 *
 * - Durations, so it shows that a job isn't stranded, but not how long it waits.
 * - Other keys, batch limits, row locks, and each database's isolation rules. A claim may take any
 *   single flag, though, and a clear may not happen at all, which is how locked rows look.
 * - How tickets are drawn, cancel by key (a series of cancels by ID), and different payloads.
 * - The `suspect` state, which acts like `waiting` here, and giving back a job that never started.
 * - A dispatcher whose clock is far behind. It can let a later job overtake one that just became
 *   due.
 */

/* How many crashes, takeovers, errors, snoozes, doubts, cancels, and retries a run may have. */
#ifndef FAULTS
#define FAULTS 1
#endif

/* Whether jobs can be delayed and snoozed. */
#ifndef DELAYS
#define DELAYS 0
#endif

/* Whether the job that holds the key absorbs the jobs queued behind it. */
#ifndef COALESCING
#define COALESCING 0
#endif

/* The bugs that Spin must catch. ../ordering-model.ts describes each one. */
#define NO_UNIQUE_INDEX 1
#define NO_FENCE 2
#define RETRY_BYPASSES_QUEUE 3
#define DOUBT_RELEASES_KEY 4
#define SNOOZE_RELEASES_KEY 5
#define RELEASE_IGNORES_HAS_KEY 6
#define GRANT_CLAIMED_ROW 7
#define IGNORE_DUE_DELAYS 8
#define READ_TWO_SNAPSHOTS 9
#define CLEAR_WITHOUT_ID 10
#define ONLY_HOLDERS_FLAG 11
#define SWEEP_FLAGGED_ROWS 12
#define RELEASE_WITHOUT_FLAG 13
#define REPLACE_BY_NEWER 14
#define COALESCE_IN_EVERY_ATTEMPT 15
#define COALESCE_WITHOUT_CONFIRMING 16
#define COALESCE_BY_RANGE 17

#ifndef BUG
#define BUG 0
#endif

/* `lastChange` needs extra state, which is only worth keeping if jobs can be absorbed. */
#define TRACKS_CHANGES (COALESCING || BUG == REPLACE_BY_NEWER)

/* ---- The jobs table ---- */

#define JOBS 3
#define NO_JOB JOBS

/* Dispatchers and workers are numbered 1 and 2. */
#define NOBODY 0

/*
 * A job's state. UNCOMMITTED is an insert in an open transaction, which nobody else can see.
 * STOPPED is failed or cancelled, so it can be retried. FINISHED is completed or skipped, and also
 * stands for a row that doesn't exist.
 */
#define FINISHED 0
#define UNCOMMITTED 1
#define DELAYED 2
#define QUEUED 3
#define WAITING 4
#define RUNNING 5
#define IN_DOUBT 6
#define STOPPED 7

/*
 * A job's flag (`check_at` and `check_id`) asks a dispatcher to look at the job's key. Once a
 * dispatcher claims the flag, its value is that dispatcher's number.
 */
#define NO_FLAG 0
#define UNCLAIMED 3

/* The progress of a job's delay. ALMOST_DUE means that it's only due on a clock that runs fast. */
#define NOT_DUE 0
#define ALMOST_DUE 1
#define DUE 2

typedef Job {
  unsigned state : 3;
  unsigned flag : 2;
  unsigned delay : 2;
  bit hasKey;
  bit hasAttempts;
  unsigned attempt : 2; /* The worker whose attempt is current, like `attempt_id`. */

  /* Only the assertions read these fields. */
  unsigned predecessors : 3; /* The set of jobs that must end before this one starts. */
  bit hasStartedHandler
}

Job jobs[JOBS];

byte faultsLeft = FAULTS;
byte nextTicket;

/* What each dispatcher and worker does next. */
#define IDLE 0
byte dispatcherStep[3], workerStep[3];

/* Only the assertions read these variables. */
byte owner = NO_JOB; /* The job that has started and not yet ended. */
byte unseenJobs;     /* The set of jobs that were committed after the last handler started. */
byte missedJobs;     /* Those of `unseenJobs` that were absorbed. */
bool wasCancelled;

/* Each assertion mentions one of these, so that Spin prints the name of the violated property. */
bool exclusion = true, order = true, wakeUp = true, lastChange = true;

/* Scratch variables, which never outlive a step. */
hidden byte i, k, found;

/* ---- Helpers ---- */

/* A set of jobs is a byte with one bit per job. */
#define setOf(j) (1 << (j))
#define contains(set, j) (((set) & setOf(j)) != 0)
#define jobsWhere(test) (test(0) | test(1) << 1 | test(2) << 2)
#define firstOf(set) (contains(set, 0) -> 0 : (contains(set, 1) -> 1 : (contains(set, 2) -> 2 : NO_JOB)))
#define lastOf(set) (contains(set, 2) -> 2 : (contains(set, 1) -> 1 : (contains(set, 0) -> 0 : NO_JOB)))
#define earlierThan(j) (setOf(j) - 1)
#define forEachJob(action) action(0); action(1); action(2)

#define isUncommitted(j) (jobs[j].state == UNCOMMITTED)
#define isDelayed(j) (jobs[j].state == DELAYED)
#define isQueued(j) (jobs[j].state == QUEUED)
#define isWaiting(j) (jobs[j].state == WAITING)
#define isRunning(j) (jobs[j].state == RUNNING)
#define isInDoubt(j) (jobs[j].state == IN_DOUBT)
#define isStopped(j) (jobs[j].state == STOPPED)
#define isUnfinished(j) (jobs[j].state >= DELAYED && jobs[j].state <= IN_DOUBT)

#define isHolder(j) (jobs[j].hasKey)
#define isActiveHolder(j) (isHolder(j) && isUnfinished(j) && !isQueued(j))
#define isFlagged(j) (jobs[j].flag != NO_FLAG)
#define isUnclaimed(j) (jobs[j].flag == UNCLAIMED)
#define isClaimedByMe(j) (jobs[j].flag == me)
#define isInLine(j) (isQueued(j) || isDelayed(j))
#define isAbsorbable(j) (isInLine(j) && !jobs[j].hasAttempts)
#define isBackInLine(j) (isInLine(j) && jobs[j].hasAttempts)

#define isDueOnEveryClock(j) (isDelayed(j) && jobs[j].delay == DUE)
#define isDueOnSomeClock(j) (isDelayed(j) && jobs[j].delay != NOT_DUE)
#define isCountingDown(j) (isDelayed(j) && jobs[j].delay != DUE)

/* An `if` without an `else` branch. */
#define when(condition, action) if :: (condition) -> action :: else fi

/*
 * Prints a situation the first time the search reaches it. The proof requires each one, because a
 * model that does nothing would be safe too.
 */
#define cover(condition, name) \
  when(condition, c_code { { static int seen; if (!seen) puts("reached: " name); seen = 1; } })

inline pick(j, set) {
  if
  :: contains(set, 0) -> j = 0
  :: contains(set, 1) -> j = 1
  :: contains(set, 2) -> j = 2
  fi
}

inline spendFault() {
  faultsLeft > 0 -> faultsLeft--
}

/* ---- Writes that several processes share ---- */

inline setState(j, newState) {
  jobs[j].state = newState;
  jobs[j].attempt = NOBODY;
  jobs[j].delay = NOT_DUE
}

/* Flagging also resets `check_id`, so an older claim can't clear the new flag. */
inline flagJob(j) {
  jobs[j].flag = UNCLAIMED
}

inline queueJob(j) {
  setState(j, QUEUED);
  flagJob(j)
}

/* A job that ends is flagged, but keeps `has_key` until a dispatcher claims that flag. */
inline endJob(j, finalState) {
  setState(j, finalState);
  when(BUG != ONLY_HOLDERS_FLAG || isHolder(j), flagJob(j));

  when(owner == j, owner = NO_JOB);
  jobs[j].predecessors = 0;
  for (k : 0 .. JOBS - 1) {
    jobs[k].predecessors = jobs[k].predecessors & ~setOf(j)
  }
  if
  :: finalState == FINISHED ->
    jobs[j].hasAttempts = false;
    jobs[j].hasStartedHandler = false
  :: else
  fi
}

/* Skips the jobs in `ids` that are still queued or delayed, and still haven't had an attempt. */
inline skipJobs(ids) {
  for (i : 0 .. JOBS - 1) {
    if
    :: contains(ids, i) && isAbsorbable(i) ->
      cover(isQueued(i), "a queued job is absorbed");
      cover(isDelayed(i), "a delayed job is absorbed");
      missedJobs = missedJobs | (unseenJobs & setOf(i));
      endJob(i, FINISHED)
    :: else
    fi
  }
  ids = 0
}

/* ---- The dispatcher ---- */

/* The statement that a dispatcher sends next. */
#define RELEASE 1
#define READ 2
#define READ_DELAYS 3 /* Part of READ, except with READ_TWO_SNAPSHOTS. */
#define GRANT 4
#define CLEAR 5

#define step dispatcherStep[me]

/*
 * Releasing a due job is a select followed by an update. The update may arrive so late that the job
 * has run and been snoozed by then, so it compares `has_key`. The real update also compares
 * `due_at`, but the model doesn't rely on that, because a snooze takes `due_at` from its worker's
 * clock.
 */
inline selectDueJob() {
  pick(job, jobsWhere(isDueOnSomeClock));
  hadKey = isHolder(job)
}

inline releaseJob() {
  if
  :: isDelayed(job) && (isHolder(job) == hadKey || BUG == RELEASE_IGNORES_HAS_KEY) ->
    cover(hadKey, "a snoozed holder is released");
    if
    :: hadKey && BUG != SNOOZE_RELEASES_KEY -> setState(job, WAITING)
    :: !hadKey && BUG == RELEASE_WITHOUT_FLAG -> setState(job, QUEUED)
    :: else -> queueJob(job)
    fi
  :: else -> cover(isDelayed(job), "a late release finds its job delayed again")
  fi
}

/*
 * Step 1: claim flags. A claim may miss flags because of locked rows or its batch limit. It may
 * also take over the flags of a dispatcher that has been frozen for half a TTL.
 */
inline claimFlags() {
  if
  :: pick(job, jobsWhere(isUnclaimed)) -> claimed = setOf(job)
  :: jobsWhere(isUnclaimed) -> claimed = jobsWhere(isUnclaimed)
  :: faultsLeft > 0 && jobsWhere(isFlagged) != jobsWhere(isUnclaimed) ->
    faultsLeft--;
    claimed = jobsWhere(isFlagged)
  fi;
  d_step {
    for (i : 0 .. JOBS - 1) {
      if
      :: contains(claimed, i) ->
        jobs[i].flag = me;
        jobs[i].hasKey = false
      :: else
      fi
    }
    job = NO_JOB;
    when(BUG != CLEAR_WITHOUT_ID, claimed = 0)
  }
}

/* Step 2: find the first queued job, if the same snapshot shows that nobody holds the key. */
inline readFirstQueuedJob() {
  found = jobsWhere(isQueued);
#if BUG == GRANT_CLAIMED_ROW
  when(found & jobsWhere(isClaimedByMe), found = found & jobsWhere(isClaimedByMe));
#elif BUG == REPLACE_BY_NEWER
  replaced = jobsWhere(isAbsorbable) & ~setOf(lastOf(jobsWhere(isAbsorbable)));
  found = found & ~replaced;
#endif
  job = firstOf(found)
}

#define hasEarlier(test) (job != NO_JOB && (jobsWhere(test) & earlierThan(job)))

/* An earlier delayed job goes first if it's due, which depends on this dispatcher's clock. */
inline yieldToDueJobs() {
  if
  :: hasEarlier(isDueOnSomeClock) && BUG != IGNORE_DUE_DELAYS ->
    cover(true, "a key is skipped for a due delayed job");
    job = NO_JOB
  :: !hasEarlier(isDueOnEveryClock) || BUG == IGNORE_DUE_DELAYS
  fi;
  step = (job == NO_JOB -> CLEAR : GRANT)
}

/*
 * Step 3: give the key to that job. We don't model giving up after several failed attempts, because
 * that leaves the flags claimed, just like a crash.
 */
inline grantKey() {
  if
  :: !isQueued(job) ->
    cover(true, "a grant finds its job no longer queued");
    step = READ
  :: isQueued(job) && (jobsWhere(isHolder) & ~setOf(job)) && BUG != NO_UNIQUE_INDEX ->
    cover(true, "the unique index rejects a grant");
    step = READ
  :: else ->
    setState(job, WAITING);
    jobs[job].hasKey = true;
    jobs[job].flag = NO_FLAG;
    step = CLEAR
  fi;
  job = NO_JOB
}

/* Step 4: clear the flags that this dispatcher claimed. */
inline clearFlag(j) {
  when(isClaimedByMe(j) || contains(claimed, j), jobs[j].flag = NO_FLAG)
}

/* After a dispatcher crashes, other dispatchers can claim its flags again. */
inline abandonFlag(j) {
  when(isClaimedByMe(j), flagJob(j))
}

inline finishRound() {
  job = NO_JOB;
  hadKey = false;
  claimed = 0;
  replaced = 0;
  step = IDLE
}

/* The two dispatchers are interchangeable, so the second only starts while the first is busy. */
#define canDispatch (step == IDLE && (me == 1 || dispatcherStep[1] != IDLE))
#define canClaim (jobsWhere(isUnclaimed) || (faultsLeft > 0 && jobsWhere(isFlagged)))

proctype dispatcher(byte me) {
  byte job = NO_JOB; /* The job to release, or the job to grant the key to. */
  bool hadKey;
  byte claimed;      /* Outlives the claim only with CLEAR_WITHOUT_ID. */
  byte replaced;     /* Only used with REPLACE_BY_NEWER. */

end:
  do
  :: atomic { canDispatch && jobsWhere(isDueOnSomeClock) ->
      selectDueJob();
      step = RELEASE
    }
  :: d_step { step == RELEASE ->
      releaseJob();
      finishRound()
    }
  :: atomic { canDispatch && canClaim ->
      claimFlags();
      step = READ
    }
  :: d_step { step == READ && jobsWhere(isHolder) ->
      step = CLEAR
    }
  :: atomic { step == READ && !jobsWhere(isHolder) ->
      readFirstQueuedJob();
      if
      :: BUG == READ_TWO_SNAPSHOTS -> step = READ_DELAYS
      :: else -> yieldToDueJobs()
      fi
    }
#if BUG == READ_TWO_SNAPSHOTS
  :: atomic { step == READ_DELAYS -> yieldToDueJobs() }
#elif BUG == REPLACE_BY_NEWER
  :: d_step { replaced -> skipJobs(replaced) }
#endif
  :: d_step { step == GRANT && !replaced ->
      grantKey()
    }
  :: d_step { step == CLEAR && !replaced ->
      forEachJob(clearFlag);
      finishRound()
    }
  :: d_step { (step == GRANT || step == CLEAR) && faultsLeft > 0 ->
      /*
       * The dispatcher crashes. An earlier crash would have the same effect, because reads change
       * nothing.
       */
      faultsLeft--;
      forEachJob(abandonFlag);
      finishRound()
    }
  od
}

/* ---- The worker ---- */

/* What a worker does next. The first three steps are coalescing. */
#define READ_ABSORBABLE 1
#define CONFIRM_ATTEMPT 2
#define SKIP_ABSORBED 3
#define START_HANDLER 4
#define COMMIT 5

#undef step
#define step workerStep[me]

#define isMyAttemptCurrent (jobs[job].attempt == me)

inline takeJob() {
  assert(exclusion && (owner == NO_JOB || owner == job));
  assert(order && jobs[job].predecessors == 0);
  owner = job;

  if
  :: COALESCING && (!jobs[job].hasAttempts || BUG == COALESCE_IN_EVERY_ATTEMPT) ->
    step = READ_ABSORBABLE
  :: else -> step = (TRACKS_CHANGES -> START_HANDLER : COMMIT)
  fi;
  setState(job, RUNNING);
  jobs[job].attempt = me;
  jobs[job].hasAttempts = TRACKS_CHANGES /* Nothing else reads it. */
}

/*
 * The handler reads the user's data, so it sees every change that was committed with a job. Only
 * its first start counts, because a later attempt may resume from a checkpoint.
 */
inline startHandler() {
  if
  :: isMyAttemptCurrent && !jobs[job].hasStartedHandler ->
    jobs[job].hasStartedHandler = true;
    unseenJobs = 0;
    missedJobs = 0
  :: else
  fi
}

/* The attempt's last transaction. The job's own row fences off a worker that was replaced. */
inline commitAttempt() {
  if
  :: isMyAttemptCurrent ->
    assert(exclusion && owner == job);
    if
    :: d_step { endJob(job, FINISHED) }
    :: spendFault() -> d_step { endJob(job, STOPPED) }
    :: spendFault() -> setState(job, WAITING)
    :: DELAYS && faultsLeft > 0 ->
      faultsLeft--;
      setState(job, DELAYED)
    :: spendFault() ->
      setState(job, IN_DOUBT);
      when(BUG == DOUBT_RELEASES_KEY, flagJob(job))
    fi
  :: else ->
    cover(true, "a replaced worker tries to commit");
    when(BUG == NO_FENCE, assert(exclusion && owner == job))
  fi
}

/* The two workers are interchangeable, so the second only starts while the first is busy. */
#define canTake (step == IDLE && (me == 1 || workerStep[1] != IDLE))

proctype worker(byte me) {
  byte job;
  byte absorbed;

end:
  do
  :: atomic { canTake && jobsWhere(isWaiting) ->
      pick(job, jobsWhere(isWaiting));
      d_step { takeJob() }
    }
  :: d_step { step == READ_ABSORBABLE ->
      /*
       * Read the queued and delayed jobs in one snapshot, stopping at the first that has already
       * run.
       */
      absorbed = jobsWhere(isAbsorbable) & earlierThan(firstOf(jobsWhere(isBackInLine)));
      step = (absorbed -> CONFIRM_ATTEMPT : START_HANDLER)
    }
  :: d_step { step == CONFIRM_ATTEMPT ->
      when(!isMyAttemptCurrent && BUG != COALESCE_WITHOUT_CONFIRMING, absorbed = 0);
      step = (absorbed -> SKIP_ABSORBED : START_HANDLER)
    }
  :: d_step { step == SKIP_ABSORBED ->
      when(BUG == COALESCE_BY_RANGE, absorbed = jobsWhere(isAbsorbable));
      skipJobs(absorbed);
      step = START_HANDLER
    }
  :: d_step { step == START_HANDLER ->
      startHandler();
      step = COMMIT
    }
  :: atomic { step == COMMIT ->
      commitAttempt();
      job = 0;
      step = IDLE
    }
  od
}

/* ---- The environment: applications, operators, and time ---- */

#define mustRunFirst(j) (isUnfinished(j) && (!isCountingDown(j) || isHolder(j)))

/* `start` draws a ticket and inserts the job in a transaction that may stay open indefinitely. */
inline insertJob() {
  jobs[nextTicket].predecessors = jobsWhere(mustRunFirst);
  jobs[nextTicket].state = UNCOMMITTED;
  nextTicket++
}

inline commitOrRollBack(j) {
  if
  :: queueJob(j)
  :: DELAYS -> setState(j, DELAYED)
  :: setState(j, FINISHED);
    jobs[j].predecessors = 0
  fi;
  when(TRACKS_CHANGES && isUnfinished(j), unseenJobs = unseenJobs | setOf(j))
}

/*
 * Retrying a job doesn't change `has_key`, so if no dispatcher has claimed the job's flag yet, it's
 * queued while still holding the key.
 */
inline retryJob(j) {
  cover(isStopped(j) && isHolder(j), "a job is retried before it loses its key");
  if
  :: isActiveHolder(j) || BUG == RETRY_BYPASSES_QUEUE -> setState(j, WAITING)
  :: else -> queueJob(j)
  fi
}

#define areDispatchersIdle (dispatcherStep[1] == IDLE && dispatcherStep[2] == IDLE)
#define areDispatchersDone (areDispatchersIdle && !jobsWhere(isFlagged) && !jobsWhere(isDueOnSomeClock))
#define isStranded (areDispatchersDone && jobsWhere(isQueued) && !jobsWhere(isActiveHolder))

#define isAboutToStart(j) (isUnfinished(j) && !jobs[j].hasStartedHandler && !isDelayed(j))
#define isChangeLost (missedJobs && !wasCancelled && !jobsWhere(isAboutToStart))

init {
  byte job;

  atomic {
    run dispatcher(1);
    run dispatcher(2);
    run worker(1);
    run worker(2)
  }

end:
  do
  :: d_step { nextTicket < JOBS -> insertJob() }
  :: atomic {
      pick(job, jobsWhere(isUncommitted));
      commitOrRollBack(job);
      job = 0
    }
  :: atomic { /* Time passes. */
      pick(job, jobsWhere(isCountingDown));
      jobs[job].delay++;
      job = 0
    }
  :: atomic { /* A job is taken over because its worker crashed or froze. */
      faultsLeft > 0 && jobsWhere(isRunning) ->
      faultsLeft--;
      pick(job, jobsWhere(isRunning));
      setState(job, WAITING);
      job = 0
    }
  :: atomic { /* The effect that was in doubt is resolved. */
      pick(job, jobsWhere(isInDoubt));
      cover(jobsWhere(isQueued), "a job in doubt resumes ahead of a queued job");
      if
      :: BUG == DOUBT_RELEASES_KEY -> queueJob(job)
      :: else -> setState(job, WAITING)
      fi;
      job = 0
    }
  :: atomic { /* An operator cancels a job. */
      faultsLeft > 0 && jobsWhere(isUnfinished) ->
      faultsLeft--;
      pick(job, jobsWhere(isUnfinished));
      d_step { endJob(job, STOPPED) }
      wasCancelled = TRACKS_CHANGES;
      job = 0
    }
  :: atomic { /* An operator retries a job, which also cuts a delay short. */
      faultsLeft > 0 && (jobsWhere(isStopped) | jobsWhere(isUnfinished)) ->
      faultsLeft--;
      pick(job, jobsWhere(isStopped) | jobsWhere(isUnfinished));
      retryJob(job);
      job = 0
    }
#if BUG == SWEEP_FLAGGED_ROWS
  :: d_step { /* The first job's row expires. */
      jobs[0].state == FINISHED && isFlagged(0) ->
      jobs[0].flag = NO_FLAG;
      jobs[0].hasKey = false
    }
#endif
  :: isStranded -> assert(wakeUp && false)
  :: isChangeLost -> assert(lastChange && false)
  od
}
