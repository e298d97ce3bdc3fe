"use strict";
// Filters, sorting, the comparison of rows, and the dialog with the runs behind a number; plot.js follows in the same script.
// All numbers and notes can be read without it.

const data = JSON.parse(document.getElementById("data").textContent);
const numbers = [...document.querySelectorAll("td[data-status]")];
const filter = document.getElementById("filter");
const dialog = document.getElementById("behind");
const profile = document.documentElement.dataset.profile;

/** Give an element attributes and children; text is never parsed as HTML. */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children);
  return element;
}

function make(tag, attributes, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/** Return the table cells of a number: ours and, if there is one, the paper's. */
function parts(number) {
  const next = number.nextElementSibling;
  return next && next.matches(".paper:not([data-status])") ? [number, next] : [number];
}

// --- filters ---

/** Return the values of the ticked checkboxes, by the name of their group. */
function ticked() {
  const chosen = { status: [], collapsed: [] };
  for (const box of filter.querySelectorAll("input:checked")) chosen[box.name].push(box.value);
  return chosen;
}

/** Check whether a number has one of the ticked states; a collapse counts as one. */
function matches(number, chosen) {
  const { status, collapsed } = number.dataset;
  return chosen.status.includes(status) || (chosen.collapsed.length > 0 && collapsed !== undefined);
}

/** Hide rows and tables without a matching number, and dim the other numbers in the rows that remain. */
function show() {
  const chosen = ticked();
  const all = !Object.values(chosen).some((names) => names.length);
  const shown = new Set(numbers.filter((number) => all || matches(number, chosen)));
  const rows = new Set([...shown].map((number) => number.closest("tr")));
  for (const number of numbers) {
    for (const part of parts(number)) part.classList.toggle("dim", !shown.has(number));
    number.closest("tr").hidden = !rows.has(number.closest("tr"));
  }
  for (const article of document.querySelectorAll("article")) {
    article.hidden = !all && !article.querySelector("table:not(.settings) tbody tr:not([hidden])");
    const fold = article.parentElement.closest("details"); // around the tables at the end of the page
    if (fold) [fold.hidden, fold.open] = [article.hidden, !all];
  }
  filter.querySelector("output").value = all ? "" : `${shown.size} of ${numbers.length} numbers shown`;
  filter.querySelector("[type=reset]").hidden = all;
}

// --- sorting ---

/** Return what a table cell sorts by: the number that its text begins with, otherwise the text. */
function sortKey(cell) {
  const text = cell.textContent.trim();
  // a power of ten is typeset; normalising turns its raised digits into plain ones, and its sign into U+2212
  const number = parseFloat(text.normalize("NFKC").replace("×10", "e").replace("\u2212", "-"));
  return Number.isNaN(number) ? text : number;
}

/** Order two keys: numbers by size, texts by alphabet; empty and missing ones always come last. */
function compareKeys(a, b, direction) {
  const lacking = (key) => key === "" || key === "--";
  if (lacking(a) || lacking(b)) return lacking(a) - lacking(b);
  return direction * (typeof a === "number" && typeof b === "number" ? a - b : String(a).localeCompare(String(b)));
}

/** Put a button into every column heading: the first click sorts, the second reverses, the third restores the order. */
function makeSortable(table) {
  const body = table.tBodies[0];
  const original = [...body.rows];
  const levels = [...table.tHead.rows];
  const headings = [...levels[0].querySelectorAll("[rowspan]"), ...levels.at(-1).cells];
  headings.forEach((heading, column) => {
    const button = make("button", { type: "button" }, ...heading.childNodes);
    heading.append(button);
    button.addEventListener("click", () => {
      const first = heading.matches("[rowspan]") ? "ascending" : "descending"; // largest numbers first
      const second = first === "ascending" ? "descending" : "ascending";
      const order = { [first]: second, [second]: null }[heading.getAttribute("aria-sort")];
      for (const other of headings) other.removeAttribute("aria-sort");
      if (order === null) return body.append(...original);
      heading.setAttribute("aria-sort", order || first);
      const direction = (order || first) === "ascending" ? 1 : -1;
      const keyed = original.map((row) => [sortKey(row.cells[column]), row]);
      keyed.sort(([a], [b]) => compareKeys(a, b, direction));
      body.append(...keyed.map(([, row]) => row));
    });
  });
}

// --- the dialog ---

/** Flatten a nested object: `{a: {b: 1}}` becomes the pair `a.b`, `1`. */
function flat(value, name = "") {
  if (value === null || typeof value !== "object") return [[name, value === null ? "–" : String(value)]];
  if (Array.isArray(value) && !value.some((item) => item !== null && typeof item === "object")) {
    return [[name, value.join(", ")]];
  }
  return Object.entries(value).flatMap(([key, item]) => flat(item, name ? `${name}.${key}` : key));
}

function definitions(pairs) {
  const list = make("dl", {});
  for (const [term, said] of pairs) list.append(make("dt", {}, term), make("dd", {}, said));
  return list;
}

function command(text) {
  return make("code", {}, text);
}

function present(title, ...content) {
  dialog.querySelector("h2").textContent = title;
  dialog.lastElementChild.replaceChildren(...content);
  dialog.showModal();
  dialog.scrollTop = 0;
}

/** Describe one run: its key and state, then whatever else is known. */
function runBlock(role, key) {
  const run = data.runs[key];
  const state = run.share === undefined ? run.state : `${run.state}, ${Math.round(100 * run.share)} % done`;
  const pairs = [["key", command(key)], ["state", state]];
  if (run.commit) pairs.push(["commit", command(run.commit)]);
  if (run.candidates) pairs.push(["candidates", command(run.candidates.join(" "))]);
  for (const name of ["chosen", "hardware", "cost", "error"]) if (run[name]) pairs.push([name, run[name]]);
  for (const note of run.notes || []) pairs.push(["note", note]);
  if (run.link) pairs.push(["MLflow", make("a", { href: run.link, rel: "noreferrer" }, run.mlflow)]);
  else if (run.mlflow) pairs.push(["MLflow", make("span", {}, command(run.mlflow), " (", command("make ui"), ")")]);
  return make("section", {}, make("h4", {}, `${role}: ${run.kind}`), definitions(pairs));
}

/** Show the distinct specs of all seeds. Most cells have just one, as the seed itself is left out. */
function specBlocks(title, keys) {
  const places = new Set(keys.map((key) => data.runs[key].spec));
  return [...places].map((place) =>
    make("details", {}, make("summary", {}, title), definitions(flat(data.specs[place]))));
}

/** Show the runs behind a number, with their learning curves. */
function open(number) {
  const { cell, metric, status, column } = number.dataset;
  const seeds = data.cells[cell] || [];
  const values = data.values[`${cell}:${metric}`] || {};
  const ours = number.querySelector("button").textContent;
  const paper = parts(number)[1];
  const summary = [["ours", ours], ["published", paper ? paper.textContent : "–"], ["metric", column], ["status", status]];
  const option = profile ? ` --profile ${profile}` : "";
  summary.push(["all details", command(`harness explain ${cell}${option} --details`)]);
  const runs = seeds.map(({ seed, encoder, evaluation }) =>
    make("section", { class: "seed" },
      make("h3", {}, `Seed ${seed}: ${values[seed] ?? "no result"}`),
      make("div", { class: "pair" }, runBlock("encoder", encoder), runBlock("evaluation", evaluation))));
  present(`Table ${cell.split(":")[0]}: ${number.closest("tr").dataset.name}`,
    definitions(summary),
    ...seedPlots(cell),
    ...runs,
    ...specBlocks("Encoder settings", seeds.map((one) => one.encoder)),
    ...specBlocks("Evaluation settings", seeds.map((one) => one.evaluation)));
}

// --- the comparison of rows ---

const picked = document.getElementById("picked");

function pickedRows() {
  return [...document.querySelectorAll("article tbody input:checked")].map((box) => box.closest("tr"));
}

/** Return the numbers of a row by column, and its settings by name; the settings of several cells are joined. */
function facts(row) {
  const own = [...row.querySelectorAll("td[data-cell]")];
  const results = new Map(own.flatMap(parts).map((part) => {
    const { column } = (part.dataset.column ? part : part.previousElementSibling).dataset;
    return [`${column}, ${part.classList[0]}`, (part.querySelector("button") || part).textContent];
  }));
  const found = new Map();
  for (const cell of new Set(own.map((number) => number.dataset.cell))) {
    for (const role of ["encoder", "evaluation"]) {
      const run = data.runs[data.cells[cell]?.[0][role]];
      for (const [name, value] of run ? flat(data.specs[run.spec], role) : []) {
        found.set(name, (found.get(name) || new Set()).add(value));
      }
    }
  }
  return { results, settings: new Map([...found].map(([name, values]) => [name, [...values].join(" / ")])) };
}

/** Show the numbers of the picked rows side by side, the settings in which they differ, and their curves in one plot. */
function compareRows() {
  const rows = pickedRows();
  const known = rows.map(facts);
  const lines = (part, keep) => [...new Set(known.flatMap((one) => [...one[part].keys()]))]
    .map((name) => [name, known.map((one) => one[part].get(name) ?? "–")])
    .filter(([, values]) => keep(new Set(values)))
    .map(([name, values]) =>
      make("tr", {}, make("th", { scope: "row" }, name), ...values.map((value) => make("td", {}, value))));
  const titles = rows.map((row) =>
    make("th", { scope: "col" }, `${row.closest("article").id.replace("table", "Table ")}: ${row.dataset.name}`));
  present("Comparison", make("div", { class: "box", tabindex: "0" }, make("table", { class: "comparison" },
    make("thead", {}, make("tr", {}, make("th", { scope: "col" }, "Numbers, then settings that differ"), ...titles)),
    make("tbody", {}, ...lines("results", () => true), ...lines("settings", (values) => values.size > 1)))),
    ...cellPlots(rows.flatMap((row) => [...row.querySelectorAll("td[data-cell]")].map((number) => number.dataset.cell))));
}

function showPicked() {
  const count = pickedRows().length;
  picked.hidden = count === 0;
  picked.firstChild.textContent = count === 1 ? "1 row selected; select another to compare" : `${count} rows selected`;
  picked.querySelector("button").hidden = count < 2;
}

// --- wiring ---

document.documentElement.classList.add("scripted");
filter.hidden = !document.querySelector("#tables article");
filter.addEventListener("change", show);
filter.addEventListener("reset", () => setTimeout(show));
filter.querySelector("[type=reset]").hidden = true;
document.querySelectorAll("article table:not(.settings)").forEach(makeSortable);
for (const number of numbers) {
  const button = number.querySelector("button");
  if (button) button.addEventListener("click", () => open(number));
}
for (const row of document.querySelectorAll("article table:not(.settings) tbody tr")) {
  const box = make("input", { type: "checkbox", "aria-label": `Compare ${row.dataset.name}` });
  box.addEventListener("change", showPicked);
  row.cells[0].prepend(box);
}
const [compare, clear] = ["Compare", "Clear"].map((text) => make("button", { type: "button" }, text));
picked.append("", compare, clear);
compare.addEventListener("click", compareRows);
clear.addEventListener("click", () => {
  for (const row of pickedRows()) row.querySelector("input").checked = false;
  showPicked();
});
dialog.addEventListener("click", (event) => {
  if (event.target === dialog) dialog.close(); // a click on the backdrop
});
