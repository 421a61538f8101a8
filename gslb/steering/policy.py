"""The registry of steering policies.

A policy is one file in `gslb/steering/policies/`, which contains:

- A module docstring that says what the policy does, and where it comes from.
- One `@dataclass(frozen=True, slots=True)`, decorated with `@POLICIES.register("name")`. Its fields
  are the options, with defaults and `annotated_types` constraints, from which the configuration is
  validated. Its `repr` must include all options, as that of a dataclass does.
- The methods of `gslb.model.Policy`. If options name regions, the class also has `regions_named()`,
  so that these names can be checked against the service.

A policy does no I/O, and uses neither a clock nor randomness. To spread clients over regions, use
hashing.py.
"""

from gslb.common.plugins import Registry, require_methods
from gslb.model import Policy


def _verify(policy: Policy) -> None:
    require_methods(policy, [Policy.apply])
    if not hasattr(policy, "classify"):  # Policy has a default
        require_methods(policy, [Policy.classify])


POLICIES: Registry[Policy] = Registry("policy", "gslb.steering.policies", verify=_verify)
