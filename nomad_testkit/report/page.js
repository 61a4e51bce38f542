// Without scripts the page lacks only the field and the buttons that copy a command.
// The field shows only the tests and hosts that have all of its words.
const box = document.querySelector(".find");
const field = box.querySelector("input");
const all = [...document.querySelectorAll("[data-find]")];
const find = () => {
  const words = field.value.toLowerCase().split(/\s+/).filter(Boolean);
  for (const one of all) one.hidden = !words.every((word) => one.dataset.find.toLowerCase().includes(word));
  for (const fold of document.querySelectorAll("details.hosts")) fold.open = words.length > 0;
  box.querySelector("output").textContent = all.every((one) => one.hidden) ? "nothing found" : "";
};
field.addEventListener("input", find);
document.addEventListener("keydown", (event) => {
  if (event.key === "/" && event.target !== field) {
    event.preventDefault();
    field.focus();
  } else if (event.key === "Escape" && event.target === field) {
    field.value = "";
    find();
  }
});
box.hidden = false;
for (const command of navigator.clipboard ? document.querySelectorAll(".command") : []) {
  const button = document.createElement("button");
  button.className = "copy";
  button.textContent = "Copy";
  button.addEventListener("click", async () => {
    await navigator.clipboard.writeText(command.textContent);
    button.textContent = "Copied";
  });
  command.after(button);
}
