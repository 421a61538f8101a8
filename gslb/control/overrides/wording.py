"""Puts the effects of an override into words, for both the dashboard and the commands.

A node sends these sentences with each preview, and both show them as they are.
"""

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import replace

from gslb.common.text import NAMES_MAX, counted, quoted, some_names
from gslb.control.overrides.models import DrainCost, Effect, OverrideRequest, RegionRisks
from gslb.control.overrides.preview_responses import OverridePreview, RegionLoadChange
from gslb.control.status.history.models import PastProblem
from gslb.health.overrides.display import ActiveOverride
from gslb.health.overrides.kinds import Override
from gslb.model import OverrideTarget, service_key
from gslb.model.units import format_duration, rough_duration

NEGLIGIBLE_SHARE = 0.005  # it would be rounded to 0 %


def in_words(
    preview: OverridePreview, request: OverrideRequest, warnings: Sequence[Effect]
) -> OverridePreview:
    """Add the sentences and the command to the figures of a preview."""
    by_gain = sorted(preview.regions, key=lambda region: region.share - region.share_after)
    receivers = [region for region in by_gain if region.share_after > region.share]
    cost = DrainCost(
        preview.lost_logins,
        preview.stranded_names,
        preview.moved_services,
        preview.staying_services,
    )
    is_refused = bool(preview.violation) and not request.break_glass
    effects = [
        *safety_effects(preview, break_glass=request.break_glass),
        *warnings,
        *(_replacement(one, request) for one in preview.replaces),
        *_lack_of_places(preview),
        *cost_effects(cost),
        *_sessions(preview),
        *_capacity(preview, receivers),
    ]
    # Good news next to a refusal or a failing region would invite the change.
    if preview.violation or any(effect.level == "danger" for effect in effects):
        effects = [effect for effect in effects if effect.level != "ok"]
    is_pointless = request.is_removal and not preview.replaces
    return replace(
        preview,
        summary=_no_override(request) if is_pointless else _summary(preview, receivers),
        basis=_basis(preview) if receivers else "",
        effects=effects,
        command="" if is_refused or is_pointless or request.undo else _command(request),
    )


def _command(request: OverrideRequest) -> str:
    target = request.target
    match request.action:
        case "drain":
            words = ["drain", target]
        case "auto":
            words = ["undrain", target]
        case "up" | "down":
            words = ["override", "force", request.action, target]
        case "weight":
            share = "auto" if request.percent is None else f"{request.percent:g}%"
            words = ["override", "weight", target, share]
        case "forward":  # only a drill does this
            return ""
    if not request.is_removal:
        if request.duration:
            words += ["--for", format_duration(request.duration)]
        if request.sessions_until is not None:
            words += ["--sessions-until", format_duration(request.sessions_until)]
        if request.reason:
            words += ["--reason", request.reason]
        if request.break_glass:
            words.append("--break-glass")
    return shlex.join(["gslb", *words])


# Who moves


def _percent(share: float, preview: OverridePreview) -> str:
    text = "less than 1 %" if share < NEGLIGIBLE_SHARE else f"{100 * share:.0f} %"
    return text if preview.measured else f"≈ {text}"


def _no_override(request: OverrideRequest) -> str:
    kind = "weight" if request.action == "weight" else "drain or force"
    return f"{request.target} has no {kind} override."


def _summary(preview: OverridePreview, receivers: Sequence[RegionLoadChange]) -> str:
    if preview.moved_share is None:
        return "No client moves to another region."
    if not receivers:
        return "No client moves." if preview.measured else "No client moves in a built-in sample."
    share = _percent(preview.moved_share, preview).capitalize()
    # The names are sorted by alphabet, so only those that gain most are listed.
    names = [region.name for region in receivers[:NAMES_MAX]]
    where = some_names(names) if len(receivers) <= NAMES_MAX else f"{', '.join(names)} and others"
    return f"{share} of all clients move to {where}."


def _basis(preview: OverridePreview) -> str:
    networks = (
        "the client networks of recent DNS queries"
        if preview.measured
        else "networks from a built-in sample (≈), because too few real clients are known"
    )
    weights = (
        "each weighted by its requests"
        if preview.weighted_by_traffic
        else "weighted equally, because their traffic is unknown"
    )
    return f"The shares count {networks}. They cover all services, {weights}."


def _lack_of_places(preview: OverridePreview) -> Iterator[Effect]:
    if preview.emptied_pools:
        yield Effect("warning", f"No usable server is left in {some_names(preview.emptied_pools)}.")
    for region in preview.regions if preview.action in {"drain", "down"} else ():
        if region.name == preview.target and region.share_after >= NEGLIGIBLE_SHARE:
            share = _percent(region.share_after, preview)
            text = f"{share} of all clients stay in {region.name}: no other region takes them."
            yield Effect("warning", text)


def _capacity(preview: OverridePreview, receivers: Sequence[RegionLoadChange]) -> Iterator[Effect]:
    loads = {region.name: region.load_after for region in receivers if region.load_after}
    if loads:
        name = max(loads, key=loads.__getitem__)
        load = f"{name} would be at {_percent(loads[name], preview)} of its capacity."
        if loads[name] > 1:
            yield Effect("warning", f"Not enough capacity: {load}")
        else:
            yield Effect("ok", f"Enough capacity: {load}")


# Safety


def safety_effects(preview: OverridePreview, *, break_glass: bool) -> Iterator[Effect]:
    """Yield the rule that a change breaks, and the risks of the regions that would get clients."""
    if preview.violation and break_glass:
        yield Effect("danger", f"This breaks a safety rule: {preview.violation}.")
    elif preview.violation:
        yield Effect("refusal", f"Refused by a safety rule: {preview.violation}.")
    yield from risk_effects(preview.risks, "would get")


def risk_effects(risks: RegionRisks, verb: str = "gets") -> Iterator[Effect]:
    """Yield a sentence for each failing region that gets clients, and one for unchecked regions."""
    for region, services in risks.failing.items():
        text = f"{region} {verb} clients, and fails the requests for {some_names(services)}."
        yield Effect("danger", text)
    if risks.unchecked:
        yield Effect(
            "unknown",
            f"Not checked: whether requests succeed in {some_names(risks.unchecked)}, "
            "because the node has no report of recent ones.",
        )


def earlier_failure_effects(problems: Sequence[PastProblem], unix_s: float) -> Iterator[Effect]:
    """Yield a warning for each region that had one of these problems when it was taken out."""
    by_region: dict[str | None, PastProblem] = {}
    for problem in problems:
        by_region.setdefault(problem.region, problem)
    for region, problem in by_region.items():
        yield Effect(
            "danger",
            f"{region} was failing when this override was set: {problem.headline or problem.text} "
            f"({rough_duration(unix_s - problem.from_unix_s)} ago). "
            "Health checks don't show whether that has been repaired.",
        )


def expiry_effects(
    override: Override, wanted_s: float, held: Sequence[tuple[str, str]]
) -> Iterator[Effect]:
    """Yield why the clients won't return after `wanted_s`.

    `held` has the services and regions that the override leaves held for manual failback.
    """
    lasts_s = (override.expires_ms - override.since_ms) / 1000
    # The same command reaches each node a moment later than the one before.
    if not override.expires_ms or lasts_s > wanted_s + 1:
        end = (
            f"for another {rough_duration(lasts_s)}"
            if override.expires_ms
            else "until it is removed"
        )
        yield Effect(
            "warning",
            f"{override.target} stays out {end}, because the override before this one did. "
            "With --break-glass, the shorter time applies.",
        )
    for region in sorted({region for _, region in held}):
        names = [service for service, one in held if one == region]
        target = service_key(names[0], region) if override.parsed_target.service else region
        target = shlex.quote(target) if len(names) == 1 else region
        yield Effect(
            "warning",
            f"The clients of {some_names(names)} won't return when this expires, because the failback "
            f"is manual: {region} is then held until `gslb undrain {target}`.",
        )


def _replacement(old: ActiveOverride, request: OverrideRequest) -> Effect:
    details = [quoted(old.reason)] if old.reason else []
    details.append(f"set by {quoted(old.author)}")
    details.append(f"{rough_duration(old.ends_in_s)} left" if old.ends_in_s else "no expiry")
    verb = "ends" if request.is_removal else "replaces"
    text = f"This {verb} the override `{old.action} {old.target}` ({', '.join(details)})."
    return Effect("note", text)


# Sessions: see docs/howto/draining.md


def cost_effects(cost: DrainCost) -> Iterator[Effect]:
    """Yield which names can't move, and who will have to log in again."""
    if names := some_names(cost.stranded_names):
        text = f"Clients stay, because no other region can serve {names}; see `gslb zone claims`."
        yield Effect("warning", text)
    if names := some_names(cost.staying_services):
        yield Effect("warning", f"The clients of {names} stay, because there is no other region.")
    if names := some_names(cost.moved_services):
        yield Effect(
            "warning",
            f"{names}: sessions move at once, because the failback is manual. "
            "A region's drain with --sessions-until lets them go on writing there.",
        )
    for loss in cost.lost_logins:
        users = "its users"
        if loss.networks:
            users = f"users from about {counted(loss.networks, 'network')}"
        yield Effect("warning", f"{loss.region}: {users} will have to log in again: {loss.reason}.")
    if any(loss.networks for loss in cost.lost_logins):
        text = "These are the networks that DNS sees: one may be a resolver with many users."
        yield Effect("note", text)
    if cost.lost_logins:
        yield Effect(
            "note",
            "Logins that all regions can read are not affected; see docs/howto/sessions.md for the "
            "others.",
        )


def _sessions(preview: OverridePreview) -> Iterator[Effect]:
    is_server = bool(OverrideTarget.parse(preview.target).pool)
    if preview.action == "down" and is_server:
        text = "Its sticky sessions move to other servers at once. Drain it to keep them."
        yield Effect("warning", text)
    elif preview.action == "down":
        yield Effect(
            "warning",
            "Sessions move to another region at once, and WebSockets are closed, unless no other "
            "region is up or this one has `region_failover: refuse`. Drain it to keep them.",
        )
    elif preview.action == "drain" and is_server:
        yield Effect("ok", "Active requests finish, and sticky sessions stay.")
    elif preview.action == "drain" and not (preview.lost_logins or preview.moved_services):
        yield Effect("ok", "No user is expected to have to log in again.")
