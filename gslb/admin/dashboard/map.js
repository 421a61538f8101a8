// The world map with the clients, the regions, and the flows between them.
import { clamp, h, icon, sum } from "/page/draw.js";
import { world } from "/page/world.js";

// With more regions than this, markers are smaller, and a narrow map labels only important ones.
const MANY_REGIONS = 9;
// The label priority of a region that is not up, or has a problem. Its share of clients is added.
const IMPORTANT = 9;

const hasMoved = (flow) => flow.to !== flow.from;
const project = ({ longitude, latitude }, turns = 0) => world.point(longitude, latitude, turns);

// The SVG path of a curve between two points, bent upwards. It consists of two halves, so that an
// arrowhead can be in the middle, where no label hides it.
function curve([startX, startY], [endX, endY]) {
  const dx = endX - startX;
  const dy = endY - startY;
  const lift = Math.min(0.22, 40 / (Math.hypot(dx, dy) + 1) + 0.1);
  const bend = dx > 0 ? lift : -lift;
  const controlX = (startX + endX) / 2 + dy * bend;
  const controlY = (startY + endY) / 2 - dx * bend;
  const format = (...coordinates) => coordinates.map((value) => value.toFixed(1)).join(" ");
  const firstControl = format((startX + controlX) / 2, (startY + controlY) / 2);
  const middle = format((startX + 2 * controlX + endX) / 4, (startY + 2 * controlY + endY) / 4);
  return `M${format(startX, startY)}Q${firstControl} ${middle}T${format(endX, endY)}`;
}

function route(start, end) {
  if (Math.abs(start.longitude - end.longitude) <= 180) return curve(project(start), project(end));
  // The shorter way crosses the edge of the map, so it is drawn on both sides.
  const turns = Math.sign(start.longitude - end.longitude);
  return curve(project(start), project(end, turns)) + curve(project(start, -turns), project(end));
}

// An arrow between two regions. Its width shows the share of all clients that it carries.
function forwardingArrow(source, destination, fraction) {
  return h("path.forwarded", {
    d: route(source, destination),
    "marker-mid": "url(#arrowhead)",
    "--width": (2 + Math.sqrt(source.share * fraction) * 8).toFixed(2),
  });
}

const arrowhead = () =>
  h(
    "marker",
    { id: "arrowhead", markerUnits: "userSpaceOnUse", orient: "auto" },
    h("path", { d: "M-14 -17L18 0L-14 17z" }),
  );

function arc(flow, region) {
  return h(hasMoved(flow) ? "path.arc.moved" : "path.arc", {
    d: route(flow, region),
    "--width": (0.6 + Math.sqrt(flow.share) * 9).toFixed(2),
    "data-country": flow.country,
  });
}

function clientDot(flow) {
  const [x, y] = project(flow);
  return h(hasMoved(flow) ? "path.clients.moved" : "path.clients", {
    d: `M${x.toFixed(1)} ${y.toFixed(1)}h.01`,
    "--width": (1.4 + Math.sqrt(flow.share) * 46).toFixed(2),
    "data-country": flow.country,
  });
}

function regionMarker(region, [left, top, width, height]) {
  const [x, y] = project(region);
  const isImportant = region.problem || region.state !== "up";
  return h(
    `a.marker.is-${region.problem ? region.problem.level : "normal"}`,
    {
      href: `#region/${region.name}`,
      left: `${((x - left) / width) * 100}%`,
      top: `${((y - top) / height) * 100}%`,
      "data-priority": region.labelPriority ?? (isImportant ? IMPORTANT : 0) + region.share,
    },
    icon(region.state === "up" && region.problem ? region.problem.level : region.state),
    h("span", {}, h("b", {}, region.name), " ", region.note),
  );
}

const isInside = ([left, top, width, height], [x, y]) =>
  x > left && x < left + width && y > top && y < top + height;

// A view box around some locations, with a margin and the proportions of the whole map.
function viewBoxAround(locations) {
  const points = locations.map((location) => project(location));
  const xs = points.map(([x]) => x);
  const ys = points.map(([, y]) => y);
  const extent = (values) => Math.max(...values) - Math.min(...values);
  const middle = (values) => (Math.max(...values) + Math.min(...values)) / 2;
  const [mapLeft, mapTop, mapWidth, mapHeight] = world.box;
  const neededWidth = Math.max(extent(xs) + 160, ((extent(ys) + 120) * mapWidth) / mapHeight, 500);
  const width = Math.min(mapWidth, neededWidth);
  const height = (width * mapHeight) / mapWidth;
  const left = clamp(middle(xs) - width / 2, mapLeft, mapLeft + mapWidth - width);
  const top = clamp(middle(ys) - height / 2, mapTop, mapTop + mapHeight - height);
  return [left, top, width, height];
}

function overlapArea(a, b) {
  const width = Math.min(a.right, b.right) - Math.max(a.left, b.left);
  const height = Math.min(a.bottom, b.bottom) - Math.max(a.top, b.top);
  return Math.max(0, width) * Math.max(0, height);
}

// The rectangles that a label can take around its icon, in order of preference.
function labelCandidates({ left, top, right, bottom }, label) {
  const width = label.offsetWidth;
  const height = label.offsetHeight;
  const centerX = (left + right) / 2;
  const centerY = (top + bottom) / 2;
  return [
    [right + 2, centerY - height / 2],
    [left - width - 2, centerY - height / 2],
    [centerX - width / 2, bottom + 1],
    [centerX - width / 2, top - height - 1],
    [right, bottom - 4],
    [right, top - height + 4],
    [left - width, bottom - 4],
    [left - width, top - height + 4],
    [right + 6, bottom + 8],
    [left - width - 6, top - height - 8],
  ].map(([x, y]) => ({ left: x, top: y, right: x + width, bottom: y + height }));
}

// Places labels where there is room, by priority. The others appear on hover and focus.
function placeLabels(container) {
  const markers = [...container.querySelectorAll(".marker")];
  const frame = container.getBoundingClientRect();
  const iconRects = new Map();
  for (const marker of markers) {
    const rect = marker.firstChild.getBoundingClientRect();
    iconRects.set(marker, {
      left: rect.left - frame.left,
      top: rect.top - frame.top,
      right: rect.right - frame.left,
      bottom: rect.bottom - frame.top,
    });
  }
  const fits = (rect) =>
    rect.left >= 0 && rect.top >= 0 && rect.right <= frame.width && rect.bottom <= frame.height;
  const isCrowded = frame.width < 500 && markers.length > MANY_REGIONS;
  const occupied = [...iconRects.values()];
  for (const marker of markers.toSorted((a, b) => b.dataset.priority - a.dataset.priority)) {
    const label = marker.lastChild;
    const iconRect = iconRects.get(marker);
    const candidates = labelCandidates(iconRect, label);
    let best = candidates[0];
    let bestOverlap = Infinity;
    for (const candidate of candidates.filter(fits)) {
      const overlap = sum(occupied.map((rect) => overlapArea(candidate, rect)));
      if (overlap < bestOverlap) {
        best = candidate;
        bestOverlap = overlap;
      }
    }
    const priority = Number(marker.dataset.priority);
    const overlapMax = priority > IMPORTANT ? 400 : 4;
    const isHidden =
      priority === 0 || (isCrowded && priority < IMPORTANT) || bestOverlap > overlapMax;
    marker.classList.toggle("label-hidden", isHidden);
    label.style.setProperty("left", `${best.left - iconRect.left}px`);
    label.style.setProperty("top", `${best.top - iconRect.top}px`);
    if (!isHidden) occupied.push(best);
  }
}

/**
 * Draws the map. `allFlows` come from `clientFlows`, and `regions` from `regions`, each with a
 * `note` for its label and optionally a `labelPriority`. With `zoom`, the map shows only the area
 * in which clients move. `forwarded` has the traffic between regions.
 */
export function map(allFlows, regions, { zoom = false, forwarded = [] } = {}) {
  const byName = Object.fromEntries(regions.map((region) => [region.name, region]));
  const flows = allFlows.filter((flow) => byName[flow.to] && byName[flow.from]);
  const moved = flows.filter(hasMoved);
  const unmoved = flows.filter((flow) => !hasMoved(flow));
  const arcs = (group) => group.map((flow) => arc(flow, byName[flow.to]));
  let viewBox = world.box;
  if (zoom && moved.length) {
    viewBox = viewBoxAround(moved.flatMap((flow) => [flow, byName[flow.to], byName[flow.from]]));
  }
  const svg = h(
    "svg",
    {
      viewBox: viewBox.join(" "),
      role: "img",
      "aria-label": "A map of the clients and their regions; the tables have the same numbers",
    },
    h("path.land", { d: world.land }),
    h(moved.length ? "g.dimmed" : "g", {}, arcs(unmoved)),
    h("g", {}, arcs(moved)),
    flows.map(clientDot),
    arrowhead(),
    forwarded.map(({ region, destination, fraction }) =>
      forwardingArrow(byName[region], byName[destination], fraction),
    ),
  );
  const markers = regions
    .filter((region) => isInside(viewBox, project(region)))
    .map((region) => regionMarker(region, viewBox));
  // The markers are placed in percent of an element that has nothing but the picture.
  const frame = h("div.frame", {}, svg, markers);
  // Not `frame`: an update may move its children into the element of an earlier render.
  new ResizeObserver(() => svg.isConnected && placeLabels(svg.parentElement)).observe(svg);
  return h(regions.length > MANY_REGIONS ? "div.map.many" : "div.map", {}, frame);
}
