//! For a release binary: names the commit that it is made from, and links the C++ library statically.

#[path = "build/commit.rs"]
mod commit;
#[path = "build/static_cxx.rs"]
mod static_cxx;

fn main() {
    commit::name();
    static_cxx::link();
}
