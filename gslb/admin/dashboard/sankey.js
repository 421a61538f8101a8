// A Sankey diagram: countries on the left, regions on the right, and bands between them whose
// width is proportional to the number of clients.
import { clientShare, h, icon, sum } from "/page/draw.js";

// In pixels. The last row, which may sum up the remaining countries, is twice as high.
const ROW_HEIGHT = 30;
const BAND_WIDTH_MAX = 27;
const BLOCK_HEIGHT_MIN = 20;
// A region with a smaller share of the clients is left out.
const SHARE_MIN = 0.004;

// The share of a country's clients that go to a region, or to a group of regions.
function shareTo(country, region) {
  const names = region.names || [region.name];
  return sum(country.to.filter(([name]) => names.includes(name)).map(([, share]) => share));
}

// The blocks on the right, from top to bottom.
function layOutBlocks(countries, regions, pixelsPerShare, height) {
  const lastRow = countries.length - 1;
  const blocks = [];
  for (const region of regions) {
    const shares = countries.map((country) => country.share * shareTo(country, region));
    const share = sum(shares);
    const weightedRows = sum(shares.slice(0, lastRow).map((rowShare, row) => rowShare * row));
    const meanRow = region.names ? Infinity : weightedRows / (share - shares[lastRow] + 1e-9);
    if (share > SHARE_MIN) blocks.push({ region, share, meanRow, height: share * pixelsPerShare });
  }
  // Bands cross less if each block is near its countries.
  blocks.sort((a, b) => a.meanRow - b.meanRow);
  const slotHeight = (block) => Math.max(BLOCK_HEIGHT_MIN, block.height);
  const gap = (height - sum(blocks.map(slotHeight))) / blocks.length;
  let y = gap / 2;
  for (const block of blocks) {
    block.top = y + (slotHeight(block) - block.height) / 2;
    block.nextBandTop = block.top;
    y += slotHeight(block) + gap;
  }
  return blocks;
}

function drawBands(countries, blocks, pixelsPerShare) {
  const bands = [];
  countries.forEach((country, row) => {
    const isLast = row === countries.length - 1;
    const rowMiddle = row * ROW_HEIGHT + (isLast ? ROW_HEIGHT : ROW_HEIGHT / 2);
    let nextBandTop = rowMiddle - (country.share * pixelsPerShare) / 2;
    for (const block of blocks) {
      const share = shareTo(country, block.region);
      if (!share) continue;
      const width = country.share * share * pixelsPerShare;
      const leftY = (nextBandTop + width / 2).toFixed(1);
      const rightY = (block.nextBandTop + width / 2).toFixed(1);
      nextBandTop += width;
      block.nextBandTop += width;
      bands.push(
        h(country.isRest ? "path.rest" : "path", {
          d: `M0 ${leftY}C45 ${leftY} 55 ${rightY} 100 ${rightY}`,
          "stroke-width": Math.max(1, width).toFixed(1),
        }),
      );
    }
  });
  return bands;
}

const countryLabel = ({ name, share, isEstimate }) =>
  h("li", {}, h("span", {}, name), h("span.number", {}, clientShare(share, isEstimate, 1)));

function blockLabel({ region, share, top, height }) {
  const name = region.names
    ? region.name
    : [icon(region.state), " ", h("a", { href: `#region/${region.name}` }, region.name)];
  return h(
    "li",
    { top: `${top + height / 2}px` },
    h("i", { "--height": `${Math.max(2, height)}px` }),
    name,
    " ",
    h("span", {}, clientShare(share, region.isEstimate)),
  );
}

/** Draws the diagram. An entry of `regions` that has `names` stands for all of those regions. */
export function sankey(countries, regions) {
  const height = (countries.length + 1) * ROW_HEIGHT;
  const rowShares = countries.slice(0, -1).map((country) => country.share);
  const pixelsPerShare = BAND_WIDTH_MAX / Math.max(...rowShares, countries.at(-1).share / 2);
  const blocks = layOutBlocks(countries, regions, pixelsPerShare, height);
  return h(
    "div.sankey",
    { "--height": `${height}px` },
    h("ol", {}, countries.map(countryLabel)),
    h(
      "svg.flows",
      { viewBox: `0 0 100 ${height}`, preserveAspectRatio: "none", "aria-hidden": "true" },
      drawBands(countries, blocks, pixelsPerShare),
    ),
    h("ul", {}, blocks.map(blockLabel)),
  );
}
