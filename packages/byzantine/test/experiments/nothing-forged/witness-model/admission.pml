/*
 * Models how four witnesses, one of them Byzantine, certify a single lock. ../witness-model.ts runs
 * it and defines the bounds: GRANTS, TOKEN_MAX, EXPIRY_MAX, SKEW, WINDOW, LEASE_MAX, and JUMPS.
 * Time is measured in ticks.
 *
 * - The Byzantine witness signs everything, so it has no state and counts toward every quorum.
 * - A grant represents a holder with a fresh key. Its release, or its request with any expiry, can
 *   reach any witness at any time, repeatedly or never. That covers everything that holders, the
 *   backend, and the network can do. A certificate exists as soon as its signatures do.
 * - A signature also counts for every earlier expiry of its grant, which only adds certificates.
 * - Each clock reading is between `time` and `time + SKEW`, so a clock can also step backward.
 * - With JUMPS, all clocks can jump forward together, as they do when the policy gets a new "ahead"
 *   line. Monotonic deadlines aren't affected, so the model tracks them as countdowns. Without
 *   JUMPS, they're omitted because they always pass before the expiry.
 * - A witness stores its vote before it responds, so a crash is just a lost message and a restart.
 * - Other locks, quotas, and a monotonic clock that stops during a restart can only make a witness
 *   reject more requests, which is equivalent to losing those messages.
 *
 * The model doesn't cover replacing a witness, liveness, or clocks that are set back by more than
 * SKEW. `isSetBack` in `admission/rules.ts` handles clocks that are set back.
 */

/* Each control changes one of these rules. */
#ifndef THRESHOLD
#define THRESHOLD 3
#endif
#ifndef WAITS_FOR_EXPIRY
#define WAITS_FOR_EXPIRY 1
#endif
#ifndef STORES_FLOOR
#define STORES_FLOOR 1
#endif
#ifndef WAITS_IN_STEADY_TIME
#define WAITS_IN_STEADY_TIME 1
#endif

#define HONEST 3
#define LIARS 1
#define NONE 0
#define max(a, b) ((a) > (b) -> (a) : (b))

typedef Grant {
  byte token;
  byte certifiedUntil; /* The highest expiry of its certificates, or 0. */
  byte believedFor; /* Ticks remaining until its holder's deadline. */
  bool wasReleased
}

typedef Witness {
  byte vote; /* A grant, or NONE. */
  byte voteExpiry;
  byte heldFor; /* Ticks remaining until `heldUntilMs`. */
  bool isReleased;
  byte releasedToken;
  byte keepUntil;
  byte floorToken;
  byte signedUntil[GRANTS + 1] /* The expiry it signed for each grant. The rules never read this. */
}

byte time;
Grant grants[GRANTS + 1]; /* Indexed from 1, and sorted by token. */
Witness witnesses[HONEST];

/*
 * In the current step, witness w's clock shows `reading`, and it receives a message from grant g
 * with `expiry`.
 */
byte w, reading, g, expiry;
hidden int i, j, spare;

#define self witnesses[w]
#define hasSigned(n) (witnesses[n].signedUntil[g] >= expiry)
#define hasQuorum (hasSigned(0) + hasSigned(1) + hasSigned(2) + LIARS >= THRESHOLD)
#define isCertified(grant) (grants[grant].certifiedUntil > 0)
/* A grant is live while the guard with the slowest clock still accepts its certificate. */
#define isLive(grant) (time < grants[grant].certifiedUntil)

/*
 * Prints a situation's name the first time the search reaches it. We check this output because a
 * model that does nothing would also be safe.
 */
#define cover(condition, name) \
  if \
  :: condition -> c_code { { static int seen; if (!seen) puts("reached: " name); seen = 1; } } \
  :: else \
  fi

/* The rules of an honest witness */

#define isLeaseOver (reading >= self.voteExpiry + SKEW && (self.heldFor == 0 || !WAITS_IN_STEADY_TIME))
#define isFree (self.vote == NONE || self.isReleased || isLeaseOver || !WAITS_FOR_EXPIRY)
#define isAboveVote (grants[g].token > grants[self.vote].token)
#define isNotAhead (grants[g].token <= reading + SKEW && expiry <= reading + LEASE_MAX + SKEW)
#define isRecent (reading - WINDOW < grants[g].token)
#define isFresh (isRecent && grants[g].token > max(self.floorToken, self.releasedToken))
#define showsCertificate (reading < grants[g].certifiedUntil)
#define highestToken max(grants[self.vote].token, self.releasedToken)
#define isKept (self.keepUntil > 0 && reading < self.keepUntil + SKEW)

#define canRenew (isNotAhead && reading < expiry && self.vote == g && !self.isReleased)
#define canAdmit (isNotAhead && reading < expiry && isAboveVote && isFree && (isFresh || showsCertificate))
#define canRelease (isNotAhead && (self.vote == g || isRecent))
#define canPrune (highestToken > 0 && highestToken <= reading - WINDOW && isFree && !isKept)

inline sign() {
  self.voteExpiry = max(self.voteExpiry, expiry);
  self.heldFor = max(self.heldFor, JUMPS * (expiry - reading));
  self.keepUntil = max(self.keepUntil, expiry);
  self.signedUntil[g] = max(self.signedUntil[g], expiry);
  if
  :: hasQuorum ->
    cover(isLive(g) && expiry > grants[g].certifiedUntil, "a renewed certificate");
    grants[g].certifiedUntil = max(grants[g].certifiedUntil, expiry);
    grants[g].believedFor = max(grants[g].believedFor, JUMPS * (expiry - time - SKEW))
  :: else
  fi
}

inline replaceVote(grant) {
  self.vote = grant;
  self.voteExpiry = 0;
  self.heldFor = 0;
  self.isReleased = false
}

inline admit() {
  cover(!isFresh, "catching up with a certificate");
  cover(self.floorToken > 0, "a vote after forgetting");
  replaceVote(g);
  sign()
}

/*
 * A grant only counts as released once a witness acts on the release. That's the strictest choice,
 * because a released grant is allowed to overlap with its successor.
 */
inline release() {
  grants[g].wasReleased = true;
  if
  :: self.vote == g ->
    replaceVote(g);
    self.isReleased = true;
    self.keepUntil = max(self.keepUntil, expiry)
  :: else ->
    cover(grants[g].token > highestToken, "a release before its request");
    self.releasedToken = max(self.releasedToken, grants[g].token)
  fi
}

inline prune() {
  self.floorToken = max(self.floorToken, highestToken);
  self.releasedToken = 0;
  self.keepUntil = 0;
  replaceVote(NONE)
}

inline restart() {
  self.floorToken = (STORES_FLOOR -> self.floorToken : 0)
}

/* The safety properties. In each pair, grant i's token is no higher than grant j's. */

hidden byte sharesToken, overlaps, holdersOverlap;

inline check() {
  for (i : 1 .. GRANTS) {
    for (j : i + 1 .. GRANTS) {
      sharesToken = isCertified(i) && isCertified(j) && grants[i].token == grants[j].token;
      overlaps = isLive(i) && isLive(j) && !grants[i].wasReleased;
      holdersOverlap = grants[i].believedFor > 0 && isLive(j) && !grants[i].wasReleased;
      assert(!sharesToken);
      assert(!overlaps);
      assert(!holdersOverlap);
      cover(isLive(i) && isLive(j), "a successor after a release");
      cover(isCertified(i) && !grants[i].wasReleased && isLive(j), "a successor after an expiry")
    }
  }
}

/* Optimizations that shrink the state space */

#define clearUpTo(variable, limit) variable = (variable > limit -> variable : 0)

/* Resets values to 0 once they're too old to affect any rule or property. */
inline dropObsolete() {
  for (j : 0 .. HONEST - 1) {
    clearUpTo(witnesses[j].floorToken, time - WINDOW);
    clearUpTo(witnesses[j].releasedToken, max(time - WINDOW, grants[witnesses[j].vote].token));
    clearUpTo(witnesses[j].voteExpiry, time - SKEW);
    clearUpTo(witnesses[j].keepUntil, time - SKEW);
    for (i : 1 .. GRANTS) {
      clearUpTo(witnesses[j].signedUntil[i], max(time, grants[i].certifiedUntil))
    }
  }
}

/* Once a certificate has expired, all that matters is that it existed. */
inline mergeExpired() {
  for (i : 1 .. GRANTS) {
    grants[i].certifiedUntil = (isLive(i) -> grants[i].certifiedUntil : isCertified(i))
  }
}

/*
 * Honest witnesses are interchangeable, so sorting them merges equivalent states. Any order works.
 */
#define rankVote(x) (((x.vote * 8 + x.voteExpiry) * 8 + x.floorToken) * 2 + x.isReleased)
#define rankRest(x) (((rankVote(x) * 8 + x.heldFor) * 8 + x.releasedToken) * 8 + x.keepUntil)
#define rank(x) ((rankRest(x) * 8 + x.signedUntil[1]) * 8 + x.signedUntil[2])
#define swap(a, b, field) \
  spare = witnesses[a].field; witnesses[a].field = witnesses[b].field; witnesses[b].field = spare

inline order(a, b) {
  if
  :: rank(witnesses[a]) > rank(witnesses[b]) ->
    swap(a, b, vote);
    swap(a, b, voteExpiry);
    swap(a, b, heldFor);
    swap(a, b, isReleased);
    swap(a, b, releasedToken);
    swap(a, b, keepUntil);
    swap(a, b, floorToken);
    for (i : 1 .. GRANTS) {
      swap(a, b, signedUntil[i])
    }
  :: else
  fi
}

inline normalize() {
  dropObsolete();
  order(0, 1);
  order(1, 2);
  order(0, 1);
  skip /* A d_step cannot end in a jump. */
}

/* The events that can happen */

inline raise(variable, high) {
  do
  :: variable < high -> variable++
  :: break
  od
}

inline choose(value, low, highest) {
  value = low;
  raise(value, highest)
}

inline passSteadyTick() {
  for (j : 0 .. HONEST - 1) {
    witnesses[j].heldFor = max(witnesses[j].heldFor - 1, 0)
  }
  for (i : 1 .. GRANTS) {
    grants[i].believedFor = max(grants[i].believedFor - 1, 0)
  }
}

/* Delivers a lease request or a release to the current witness. */
inline deliver() {
  choose(g, 1, GRANTS);
  choose(expiry, time + 1, EXPIRY_MAX);
  if
  :: d_step { canRenew -> sign(); check(); normalize() }
  :: d_step { canAdmit -> admit(); check(); normalize() }
  :: d_step { canRelease -> release(); normalize() }
  :: else
  fi
}

active proctype world() {
  byte chosen = 1;
  atomic {
    for (g : 1 .. GRANTS) {
      raise(chosen, TOKEN_MAX);
      grants[g].token = chosen
    }
    g = 0
  }
  do
  :: d_step { time + 1 < EXPIRY_MAX -> time++; passSteadyTick(); mergeExpired(); normalize() }
  :: d_step { JUMPS && time + 1 < EXPIRY_MAX -> time++; mergeExpired(); normalize() }
  :: atomic {
      choose(w, 0, HONEST - 1);
      choose(reading, time, time + SKEW);
      if
      :: deliver()
      :: d_step { canPrune -> prune(); normalize() }
      :: d_step { restart(); normalize() }
      fi;
      w = 0; reading = 0; g = 0; expiry = 0
    }
  od
}
