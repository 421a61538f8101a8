"""Judges a pool by the outcomes of real requests, and decides how many of its clients it keeps.

Once a second, each worker reports what became of its requests. From there:

1. samples.py has these messages, which tally.py makes. sample_window.py keeps them, and score.py
   turns them into rates of failed and slow requests. They count client networks, so that one client
   can't distort them.
2. outage.py tells an outage from the errors that any application has. hang.py says when slow
   requests count as errors, too.
3. spillover_controller.py compares the pool with other regions, and sets the share of the clients
   that leave. If they stay although the pool fails, stay.py has the reason. Its parts are:
   - pool_evidence.py, its input, and score_comparison.py, its statistics
   - spillover_trial.py, which judges a trial, and other_region.py, which remembers the result
   - small_outage.py, for a pool with only a few clients
   - dns_weight.py, which lets DNS follow

outcome_history.py remembers what is usual for each pool, which these steps compare with.
Its largest part is path_history.py, which knows the URLs that have worked.

The workers then forward those clients (balancer/proxy/regions/spillover.py).
docs/concepts/outcomes.md follows one incident through these steps.

The same samples answer other questions:

- May other regions send their clients here? full_pool.py
- Has a server failed its check only because the pool is busy? busy_pool.py
- Are a server's slow answers only apologies? late_errors.py
- How many requests may a server have whose checks time out? temporary_limit.py
- Does a server only work for clients that have left? load_shedding.py
- Has a pool only recently become slow, or begun to stall? usual_speed.py and stalls.py
- Have the requests failed whose clients leave early? unanswered.py
- Do clients get more errors with a new configuration? client_errors.py
"""
